package engine

// The names in a target's exclusion are resolved to IDs when work is stored, and a machine that joins
// again has a new ID. It stays excluded, because running the work there could cause the outage that
// the exclusion was to prevent. A host chooses its own name, and so could avoid the work in this way.
// Outlooks therefore name such hosts.

import (
	"slices"
	"strings"

	"fleet/node/fleet"
	"fleet/raftfsm/state"
)

// excludedNames returns the names of the hosts that a target excludes by name. A reimaged machine
// can join before or after its old record is removed, so both kinds of record count.
func excludedNames(v state.View, t *fleet.WindowTarget) map[string]bool {
	if len(t.Exclude) == 0 {
		return nil
	}

	names := map[string]bool{}
	written := strings.Join(t.Exclude, ",")
	for _, id := range t.ExcludeIds {
		if strings.Contains(written, string(id)) {
			continue // an ID is how an author tells two hosts with the same name apart
		}

		latest := v.Successor(id)
		if n := v.Node(latest); n != nil {
			names[n.Name] = true
		} else if removal := v.Removal(latest); removal != nil {
			names[removal.Node.Name] = true
		}
	}
	return names
}

// excludedNamesakes returns the hosts that the targets would select if they had other names.
func excludedNamesakes(v state.View, targets []fleet.WindowTarget) (namesakes []*fleet.Node) {
	for _, t := range targets {
		onlyByID := t
		onlyByID.Exclude = nil
		wouldSelect := matcher(v, &onlyByID)
		for name := range excludedNames(v, &t) {
			for _, n := range v.NodesByName(name) {
				if wouldSelect(n) && !slices.Contains(namesakes, n) {
					namesakes = append(namesakes, n)
				}
			}
		}
	}
	if namesakes == nil {
		return nil
	}
	return slices.DeleteFunc(namesakes, anyMatcher(v, targets))
}
