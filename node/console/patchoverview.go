package console

// The summary with which "fleet patch status" starts at a terminal.

import (
	"context"
	"time"

	"fleet/node/operator"
	"fleet/node/operator/patching"
)

const maxPatchGroups = 200

type patchOverview struct {
	Headline   string
	NotCovered string
	Patched    int
	Unknown    int
	Hosts      int

	Groups []patchGroup // the most urgent first
	Total  int          // of the groups
}

// A patchGroup is the hosts that are not patched for one reason.
type patchGroup struct {
	Hosts           hostSet
	State, Why, Age string
	Severe, Unknown bool
}

func patchGroupOf(g patching.HostGroup, now time.Time) patchGroup {
	return patchGroup{
		Hosts:   foldPatchHosts(g.Hosts),
		State:   g.State,
		Why:     g.Why,
		Age:     g.Age(now),
		Severe:  g.Trouble <= patching.CriticalMissing,
		Unknown: g.Trouble == patching.StateUnknown,
	}
}

func summarizePatches(ctx context.Context, c *caller, req patchSearch) (patchOverview, error) {
	all, err := c.allHosts(ctx)
	if err != nil {
		return patchOverview{}, err
	}
	set, err := req.loadWithPatches(ctx, c, all)
	if err != nil {
		return patchOverview{}, err
	}

	groupOf := func(g patching.HostGroup) patchGroup { return patchGroupOf(g, set.AsOf()) }
	o := set.Overview()
	return patchOverview{
		Headline:   o.Headline(),
		NotCovered: o.NotCovered.String(),
		Patched:    o.Patched,
		Unknown:    set.Sums().Unknown,
		Hosts:      o.Hosts,
		Groups:     operator.Map(first(o.Groups, maxPatchGroups), groupOf),
		Total:      len(o.Groups),
	}, nil
}
