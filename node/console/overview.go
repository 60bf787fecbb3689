package console

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/associations"
	"fleet/node/operator/compliance"
	"fleet/node/operator/patching"
	"fleet/node/operator/windows"
)

// Each data source of the overview has its own route, so that one failure does not affect the others.
var overviewRoutes = []Route{
	read("overview.attention", overviewReadAttention),
	read("overview.hosts", overviewReadHosts),
	read("overview.patches", overviewReadPatches),
	read("overview.compliance", overviewReadCompliance),
	read("overview.patchesOn", overviewReadPatchesOn),
	read("overview.complianceOn", overviewReadComplianceOn),
	read("overview.associations", overviewReadAssociations),
	read("overview.upcoming", func(ctx context.Context, c *caller, _ none) ([]windows.Occurrence, error) {
		const allWindows = ""
		return windows.Next(ctx, c.api, allWindows, time.Now(), overviewUpcoming)
	}),
}

const (
	overviewUpcoming  = 3   // upcoming runs of maintenance windows
	overviewMaxLabels = 200 // label keys
	overviewMaxSet    = 500 // length of a node set's text
)

// overviewSetsOf converts each list of host names to a node set, such as "web[1-3]".
func overviewSetsOf(names map[string][]string) map[string]hostSet {
	sets := map[string]hostSet{}
	for key, list := range names {
		sets[key] = hostSetOf(list, overviewMaxSet)
	}
	return sets
}

// overviewHosts lists the hosts, sorted by name. IDs, Names and Values are parallel slices.
type overviewHosts struct {
	IDs    []fleet.NodeID
	Names  []string
	Values []string           // KEY=VALUE of the requested label; empty if a host lacks it
	States map[string][]int   // indexes of hosts by PingStatus, or "Warning" if online with warnings
	Sets   map[string]hostSet // the hosts in States, as node sets
	Labels []string           // label keys in use
}

func overviewReadHosts(ctx context.Context, c *caller, req struct{ Label string }) (overviewHosts, error) {
	all, err := c.allHosts(ctx)
	if err != nil {
		return overviewHosts{}, err
	}

	h := overviewHosts{
		Values: overviewLabelValues(all, req.Label),
		States: map[string][]int{},
		Labels: first(overviewLabelKeys(all), overviewMaxLabels),
	}
	names := map[string][]string{} // by state
	for i, n := range all {
		name := cmp.Or(n.Name, string(n.InstanceId))
		h.IDs = append(h.IDs, n.InstanceId)
		h.Names = append(h.Names, name)

		state := cmp.Or(n.PingStatus, fleet.PingUnknown)
		if state == fleet.PingOnline && len(n.Warnings) > 0 {
			state = "Warning"
		}
		h.States[state] = append(h.States[state], i)
		names[state] = append(names[state], name)
	}

	h.Sets = overviewSetsOf(names)
	return h, nil
}

// overviewLabelKeys returns the sorted keys of all labels that the hosts have.
func overviewLabelKeys(hosts []fleet.NodeView) []string {
	keys := map[string]bool{}
	for _, n := range hosts {
		for key := range n.Labels {
			keys[key] = true
		}
	}
	return slices.Sorted(maps.Keys(keys))
}

// overviewLabelValues returns KEY=VALUE for each host, or "" for a host without that label. An empty
// key requests no label, and gives no values.
func overviewLabelValues(hosts []fleet.NodeView, key string) (values []string) {
	for _, n := range hosts {
		if value, ok := n.Labels[key]; ok {
			values = append(values, key+"="+value)
		} else if key != "" {
			values = append(values, "")
		}
	}
	return values
}

// overviewTally counts hosts by verdict.
type overviewTally struct{ Compliant, NonCompliant, Unknown int }

func (t *overviewTally) add(verdict string) {
	switch verdict {
	case patching.Compliant:
		t.Compliant++
	case patching.NonCompliant:
		t.NonCompliant++
	default:
		t.Unknown++
	}
}

// overviewVerdicts holds the current compliance verdicts of the hosts.
type overviewVerdicts struct {
	Today  string // in UTC, as the history counts days
	Tally  overviewTally
	States map[string][]fleet.NodeID
}

func overviewNewVerdicts() overviewVerdicts {
	return overviewVerdicts{Today: time.Now().UTC().Format(time.DateOnly), States: map[string][]fleet.NodeID{}}
}

// overviewReadPatches has the state "Critical" for some of the hosts that are not compliant.
func overviewReadPatches(ctx context.Context, c *caller, _ none) (p overviewVerdicts, _ error) {
	if err := complianceCheckAccess(ctx, c); err != nil {
		return p, err
	}
	digests, err := patching.Digests(ctx, c.api, c.allHosts, time.Now())
	if err != nil {
		return p, err
	}

	p = overviewNewVerdicts()
	for _, d := range digests {
		p.Tally.add(d.Verdict)

		state := d.Verdict
		if d.Critical {
			state = "Critical"
		}
		p.States[state] = append(p.States[state], d.ID)
	}
	return p, nil
}

type overviewCompliance struct {
	overviewVerdicts // without the hosts to which no rule applies
	Rules            []complianceRule
}

func overviewReadCompliance(ctx context.Context, c *caller, _ none) (overviewCompliance, error) {
	list, err := complianceEvaluate(ctx, c, complianceQuery{})
	if err != nil {
		return overviewCompliance{}, err
	}

	r := overviewCompliance{overviewVerdicts: overviewNewVerdicts(), Rules: operator.Map(list, complianceRuleOf)}
	for id, verdict := range compliance.ByHost(list) {
		r.Tally.add(verdict)
		r.States[verdict] = append(r.States[verdict], id)
	}
	return r, nil
}

type overviewDay struct{ Day string }

func overviewReadPatchesOn(ctx context.Context, c *caller, req overviewDay) (*overviewTally, error) {
	verdicts, err := patching.VerdictsOn(ctx, c.api, req.Day)
	if err != nil {
		return nil, err
	}
	return overviewCount(verdicts), nil
}

func overviewReadComplianceOn(ctx context.Context, c *caller, req overviewDay) (*overviewTally, error) {
	verdicts, err := compliance.ByHostOn(ctx, c.api, req.Day)
	if err != nil {
		return nil, err
	}
	return overviewCount(verdicts), nil
}

// overviewCount counts the verdicts of a past day. It returns nil for a day without data.
func overviewCount(verdicts map[fleet.NodeID]string) *overviewTally {
	if verdicts == nil {
		return nil
	}
	t := &overviewTally{}
	for _, verdict := range verdicts {
		t.add(verdict)
	}
	return t
}

type overviewAssociations struct{ FailedOn []fleet.NodeID }

func overviewReadAssociations(ctx context.Context, c *caller, _ none) (a overviewAssociations, _ error) {
	all, err := associations.Unhealthy(ctx, c.api)
	if err != nil {
		return a, err
	}

	failedOn, err := associations.FailedHosts(ctx, c.api, all)
	if err != nil {
		return a, err
	}
	slices.Sort(failedOn)
	a.FailedOn = slices.Compact(failedOn)
	return a, nil
}
