package patching

// A scan stays valid when a new version of its baseline approves the same patches.

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/spec/definition"
)

// A currentBaseline is the version of a baseline that hosts use.
type currentBaseline struct {
	reference string // NAME:VERSION
	approvals string

	namesRelease bool // see definition.ReleaseRepository
}

// An earlierBaseline is a version with the same approvals as the current one.
type earlierBaseline struct {
	successor  string // the current NAME:VERSION
	unassigned bool   // it had no patch group and was not a default
}

// approvals returns the parts of a baseline that affect the result of a scan.
func approvals(b definition.Baseline) string {
	b.Description = ""
	b.PatchGroups = nil
	b.Default = false
	return string(b.JSON())
}

// equivalentBaselines returns, by NAME:VERSION, the versions in the hosts' reports that were
// replaced without a change to their approvals. A version that is no longer stored is left out.
func (set *Set) equivalentBaselines(ctx context.Context, api *client.Client,
	current map[string]currentBaseline) (map[string]earlierBaseline, error) {
	replaced := map[string]bool{}
	equivalent := map[string]earlierBaseline{}
	for _, h := range set.Hosts {
		if h.Report == nil {
			continue
		}
		name, _ := fleet.CutSelector(h.Report.Baseline)
		if now, ok := current[name]; ok && now.reference != h.Report.Baseline {
			replaced[h.Report.Baseline] = true
		}
	}
	if len(replaced) == 0 {
		return equivalent, nil
	}

	found, err := api.Definitions(ctx, fleet.DescribeDefinitionsRequest{
		Type:     baselineType,
		Names:    slices.Sorted(maps.Keys(replaced)),
		Contents: true,
	})
	if err != nil {
		return nil, err
	}
	for _, v := range found.Definitions {
		b, err := definition.ParseBaseline(v.Bytes())
		if err != nil || approvals(*b) != current[v.Name].approvals {
			continue
		}
		equivalent[fmt.Sprintf("%s:%d", v.Name, v.Version)] = earlierBaseline{
			successor:  current[v.Name].reference,
			unassigned: !b.Default && len(b.PatchGroups) == 0,
		}
	}
	return equivalent, nil
}
