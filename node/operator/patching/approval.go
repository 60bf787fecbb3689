package patching

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"
	"time"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator/rollout"
	"fleet/node/operator/targets"
	"fleet/node/spec/nodeset"
)

// An Approval fixes the hosts and the rate of a plan that an operator has reviewed, so that
// a later installation cannot reach other hosts, whatever happens to names and labels.
type Approval struct {
	Hosts       []fleet.NodeID
	Canaries    []fleet.NodeID // some of Hosts
	Concurrency int
	MaxErrors   int
}

// Reviewable reports whether a scan shows what an installation would do on the host.
func (h *Host) Reviewable() bool {
	return h.Report != nil && (h.Report.Plan != nil || h.Status == "Success")
}

// Propose plans an installation on the hosts that are Reviewable after Scan. It returns the plan to
// show to the operator, and the Approval to start if they agree.
func (set *Set) Propose(ctx context.Context, api *client.Client, o rollout.Options) (rollout.Plan, Approval, error) {
	// Use the same options as Set.Plan, with which Start plans the installation again.
	o.For = set.need // the permissions that the caller needs on each host
	o.VoterCanary = true

	nodes := slices.DeleteFunc(slices.Clone(set.nodes), func(n fleet.NodeView) bool { return !set.Hosts[n.InstanceId].Reviewable() })
	if len(nodes) == 0 {
		return rollout.Plan{}, Approval{}, nil
	}

	plan, err := rollout.New(ctx, api, nodes, o)
	return plan, approvalOf(plan), err
}

// approvalOf records the hosts and the rate of a plan. The rate is that of the phase Rest, which has
// the hosts that are neither canaries nor voters. Without that phase, it is one host at a time.
func approvalOf(plan rollout.Plan) Approval {
	a := Approval{Concurrency: 1}
	for _, phase := range plan.Phases {
		a.Hosts = append(a.Hosts, hostIDs(phase.Hosts)...)
		switch phase.Name {
		case rollout.Canaries:
			a.Canaries = hostIDs(phase.Hosts)
		case rollout.Rest:
			a.Concurrency, a.MaxErrors = phase.AtOnce, phase.MaxErrors
		}
	}
	return a
}

// Start hands the installation to the voters, and returns the ID of the run. It starts
// nothing unless all of the hosts can take part.
//
// watch is how long services must stay up after a host is patched. Zero selects the defaults.
func (a Approval) Start(ctx context.Context, api *client.Client, o Options, watch time.Duration) (id string, notes []string, _ error) {
	if len(a.Hosts) == 0 {
		return "", nil, fleet.Errorf(fleet.Invalid, "the plan has no hosts")
	}

	nodes, err := targets.Describe(ctx, api, fleet.DescribeNodesRequest{Brief: true})
	if err != nil {
		return "", nil, err
	}

	approved := a.hostNames(nodes)
	nodes = slices.DeleteFunc(nodes, func(n fleet.NodeView) bool { return approved[n.InstanceId] == "" })

	set := NewSet(nodes, time.Now())
	set.Selection = targets.Named(nodes)
	installation, err := set.Prepare(ctx, api, o, Installation{
		Watch:       cmp.Or(watch, DefaultWatch),
		CanaryWatch: cmp.Or(watch, DefaultCanaryWatch),
	})
	if err != nil {
		return "", nil, err
	}

	// Plan again, because hosts may have become unavailable since the review.
	limits := a.rolloutOptions()
	plan, err := set.Plan(ctx, api, limits)
	if err != nil {
		return "", nil, err
	}
	if absent := absentFromPlan(approved, plan); len(absent) > 0 {
		hint := strings.Join(append(set.Notes, "nothing was installed; plan again"), "; ")
		return "", nil, fleet.Errorf(fleet.Conflict, "hosts of the plan are offline, removed, or outside your roles: %.200s", nodeset.Fold(absent)).
			WithHint("%s", hint)
	}

	id, err = installation.Start(ctx, api, plan, limits)
	return id, set.Notes, err
}

// hostNames returns the name of each approved host, or its ID if it is not among nodes.
func (a Approval) hostNames(nodes []fleet.NodeView) map[fleet.NodeID]string {
	known := targets.NamesByID(nodes)
	names := map[fleet.NodeID]string{}
	for _, id := range a.Hosts {
		names[id] = cmp.Or(known[id], string(id))
	}
	return names
}

// rolloutOptions returns the options that reproduce the approved canaries and rate.
func (a Approval) rolloutOptions() rollout.Options {
	limits := rollout.Options{AtOnce: rollout.Portion{N: a.Concurrency}, MaxErrors: rollout.Portion{N: a.MaxErrors}}
	for _, id := range a.Canaries {
		limits.CanarySets = append(limits.CanarySets, string(id))
	}
	return limits
}

// absentFromPlan returns the names of the hosts that are in no phase of a plan.
func absentFromPlan(names map[fleet.NodeID]string, plan rollout.Plan) []string {
	absent := maps.Clone(names)
	for _, phase := range plan.Phases {
		for _, h := range phase.Hosts {
			delete(absent, h.ID)
		}
	}
	return slices.Collect(maps.Values(absent))
}
