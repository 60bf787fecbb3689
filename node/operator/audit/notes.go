package audit

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/access"
	"fleet/node/operator/targets"
	"fleet/node/spec/nodeset"
)

// Misspellings explains an empty result: it names an action, a person or a host that does not exist.
func Misspellings(ctx context.Context, api *client.Client, req *fleet.ListAuditRequest) []string {
	notes := misspellingNotes("action", req.Actions, Actions())
	notes = append(notes, PersonNotes(ctx, api, req.Operators)...)
	if len(req.Hosts) == 0 {
		return notes
	}

	nodes, err := targets.Describe(ctx, api, fleet.DescribeNodesRequest{Brief: true})
	if err != nil {
		return notes // the lookup only serves a hint
	}
	known := append(targets.Names(nodes), targets.IDs(nodes)...)
	return append(notes, misspellingNotes("current host", req.Hosts, known)...)
}

// PersonNotes explains an empty result of a filter by person, with the full name that may have been meant.
func PersonNotes(ctx context.Context, api *client.Client, typed []string) []string {
	if len(typed) == 0 {
		return nil
	}
	known, err := knownPeople(ctx, api)
	if err != nil {
		return nil // the lookup only serves a hint
	}

	var notes []string
	for _, name := range typed {
		name = strings.ToLower(name)
		if known[name] == "" {
			name = nodeset.Nearest(slices.Sorted(maps.Keys(known)), name)
		}
		if full := known[name]; full != "" && !slices.Contains(typed, full) {
			notes = append(notes, fmt.Sprintf("did you mean %s?", full))
		}
	}
	return notes
}

// knownPeople maps the lowercase names of operators and of recent logins to their full names.
func knownPeople(ctx context.Context, api *client.Client) (map[string]string, error) {
	leases, err := access.Leases(ctx, api, fleet.DescribeLeasesRequest{Ended: true})
	if err != nil {
		return nil, err
	}
	operators, err := access.Operators(ctx, api)
	if err != nil {
		return nil, err
	}

	known := map[string]string{}
	for _, l := range leases {
		known[strings.ToLower(string(l.Name))] = string(l.Name)
		if l.Login != nil {
			known[strings.ToLower(l.Login.User)] = string(l.Name)
		}
	}
	for _, o := range operators.Operators {
		known[strings.ToLower(string(o.Name))] = string(o.Name)
	}
	return known, nil
}

// misspellingNotes returns a note about the first value of a filter that is not known, with the nearest one that is.
func misspellingNotes(what string, typed, known []string) []string {
	lower := operator.Map(known, strings.ToLower)
	for _, value := range typed {
		if slices.Contains(lower, strings.ToLower(value)) {
			continue
		}

		note := fmt.Sprintf("no %s is named %.80q", what, value)
		nearest := nodeset.Nearest(lower, strings.ToLower(value))
		if i := slices.Index(lower, nearest); i >= 0 {
			note += fmt.Sprintf("; did you mean %s?", known[i])
		}
		return []string{note}
	}
	return nil
}

// Gaps returns warnings about missing and damaged lines in the period of a search.
func Gaps(found *fleet.ListAuditResult) []fleet.Warning {
	var warnings []fleet.Warning
	if found.MissingLines > 0 {
		warnings = append(warnings, fleet.Warning{
			Message: fmt.Sprintf("%s lacks %s that could match, starting with Seq %s",
				found.Voter, operator.Count(int(found.MissingLines), "line"), Ranges(found.Missing)),
			Remedy: "the voter fetches the missing lines within a minute if another voter has them; check with: fleet audit verify",
		})
	}
	if found.Damaged != 0 {
		warnings = append(warnings, fleet.Warning{
			Message: fmt.Sprintf("the audit trail on %s is damaged near Seq %d, so this list may be wrong", found.Voter, found.Damaged),
			Remedy:  "locate the damage with: fleet audit verify",
		})
	}
	return warnings
}
