package advisories

// A host can ask a voter which package versions fix some vulnerabilities. It sends a list of IDs or
// glob patterns, such as "DSA-5724-1" and "CVE-2026-12*". Comparing every pattern with every known
// ID would let one host keep the voter busy, so the patterns are indexed, and a search gives up
// after a fixed number of comparisons.

import (
	"context"
	"fmt"
	"strings"

	"fleet/node/peer/rpc"
	"fleet/node/spec/advisory"
	"fleet/node/spec/definition"
)

const (
	// maxFixes keeps the response within the size limit of rpc.MethodFixes.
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

	// An ID can occur in many packages, but it is compared with the patterns only once.
	matchedByID := map[string]bool{}
	isWanted := func(id string) bool {
		if matched, seen := matchedByID[id]; seen {
			return matched
		}
		if ctx.Err() != nil || index.exhausted() {
			return false // data.Fixes cannot be interrupted, so reject the remaining IDs quickly
		}

		matched := index.matches(id)
		matchedByID[id] = matched
		return matched
	}
	fixes := data.Fixes(isWanted, maxFixes+1) // one more, to detect that there are too many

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

// patternIndex avoids comparing an ID with patterns that cannot match it. For example, it stores
// "cve-2026-12*" under "cve-2026-12", and tries it only for IDs with that prefix. Matching ignores
// case, so all keys and patterns are lowercase.
type patternIndex struct {
	exact       map[string]bool
	byPrefix    map[string][]string // patterns with wildcards, by their literal prefix
	comparisons int                 // made so far; see maxComparisons
}

func indexPatterns(patterns []string) *patternIndex {
	index := &patternIndex{exact: map[string]bool{}, byPrefix: map[string][]string{}}
	for _, pattern := range patterns {
		pattern = strings.ToLower(pattern)
		index.exact[pattern] = true
		if strings.ContainsAny(pattern, "*?[") {
			// The literal prefix also ends at an escape, and at / or |, which definition.Fits
			// treats as the same character.
			end := strings.IndexAny(pattern, `*?[\/|`)
			prefix := pattern[:end]
			index.byPrefix[prefix] = append(index.byPrefix[prefix], pattern)
		}
	}
	return index
}

func (x *patternIndex) exhausted() bool { return x.comparisons > maxComparisons }

// matches reports whether any pattern matches id, and adds its cost to x.comparisons.
func (x *patternIndex) matches(id string) bool {
	id = strings.ToLower(id)
	if x.exact[id] {
		return true
	}

	// Look up every prefix of the ID, from "" (for patterns that start with a wildcard) to all of it.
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
