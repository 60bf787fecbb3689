package advisories

// A host chooses the patterns of a search, so its cost must not grow with their number.

import (
	"context"
	"fmt"
	"strings"

	"fleet/node/peer/rpc"
	"fleet/node/spec/advisory"
	"fleet/node/spec/definition"
)

const (
	// maxFixes keeps the answer within the limit of its method.
	maxFixes = 2000

	// maxComparisons limits how often one search compares a wildcard pattern with an ID. It is a
	// count and not a time, because voters must give the same answer.
	maxComparisons = 1_000_000

	// A long pattern counts as one more comparison for each comparisonBytes.
	comparisonBytes = 16
)

// search returns the fixes for the CVEs and advisories that match a pattern. The result is
// incomplete if ctx ends.
func search(ctx context.Context, data *advisory.Data, patterns []string) *rpc.FixesResponse {
	index := indexPatterns(patterns)
	wanted := map[string]bool{}
	fixes := data.Fixes(func(id string) bool {
		matches, known := wanted[id]
		if !known {
			matches = ctx.Err() == nil && !index.exhausted() && index.matches(id)
			wanted[id] = matches
		}
		return matches
	}, maxFixes+1)

	resp := new(rpc.FixesResponse)
	switch {
	case len(fixes) > maxFixes:
		resp.Problem = fmt.Sprintf("the list matches more than %d fixes: name fewer CVEs", maxFixes)
	case index.exhausted():
		resp.Problem = "the list has too many patterns with wildcards: name the CVEs, or use longer prefixes such as CVE-2026-12*"
	default:
		for _, f := range fixes {
			resp.Fixes = append(resp.Fixes, rpc.Fix(f))
		}
	}
	return resp
}

// patternIndex compares an ID only with the patterns that start like it. Its text is lowercase.
type patternIndex struct {
	exact       map[string]bool
	byPrefix    map[string][]string // patterns with wildcards, by their literal prefix
	comparisons int
}

func indexPatterns(patterns []string) *patternIndex {
	index := &patternIndex{exact: map[string]bool{}, byPrefix: map[string][]string{}}
	for _, pattern := range patterns {
		pattern = strings.ToLower(pattern)
		index.exact[pattern] = true
		if strings.ContainsAny(pattern, "*?[") {
			end := strings.IndexAny(pattern, `*?[\/|`) // all that definition.Fits does not take literally
			index.byPrefix[pattern[:end]] = append(index.byPrefix[pattern[:end]], pattern)
		}
	}
	return index
}

func (x *patternIndex) exhausted() bool { return x.comparisons > maxComparisons }

func (x *patternIndex) matches(id string) bool {
	id = strings.ToLower(id)
	if x.exact[id] {
		return true
	}

	for end := range len(id) + 1 {
		for _, pattern := range x.byPrefix[id[:end]] {
			x.comparisons += 1 + len(pattern)/comparisonBytes
			if definition.Fits(pattern, []string{id}) {
				return true
			}
		}
	}
	return false
}
