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

// Propose plans an installation on the hosts that are Reviewable after Scan.
func (p *Set) Propose(ctx context.Context, api *client.Client, o rollout.Options) (rollout.Plan, Approval, error) {
	o.For = p.need
	o.VoterCanary = true

	nodes := slices.DeleteFunc(slices.Clone(p.nodes), func(n fleet.NodeView) bool { return !p.Hosts[n.InstanceId].Reviewable() })
	if len(nodes) == 0 {
		return rollout.Plan{}, Approval{}, nil
	}

	plan, err := rollout.New(ctx, api, nodes, o)
	return plan, approvalOf(plan), err
}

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
// nothing unless all of the hosts can take part. A zero watch selects the default times.
func (a Approval) Start(ctx context.Context, api *client.Client, o Options, watch time.Duration) (id string, notes []string, _ error) {
	if len(a.Hosts) == 0 {
		return "", nil, fleet.Errorf(fleet.Invalid, "the plan has no hosts")
	}

	nodes, err := targets.Describe(ctx, api, fleet.DescribeNodesRequest{Brief: true})
	if err != nil {
		return "", nil, err
	}

	// Every approved host counts as absent until the new plan includes it.
	absent := map[fleet.NodeID]string{}
	known := targets.NamesByID(nodes)
	for _, id := range a.Hosts {
		absent[id] = cmp.Or(known[id], string(id))
	}
	nodes = slices.DeleteFunc(nodes, func(n fleet.NodeView) bool { return absent[n.InstanceId] == "" })

	p := NewSet(nodes, time.Now())
	p.Selection = targets.Named(nodes)
	i, err := p.Prepare(ctx, api, o, Installation{
		Watch:       cmp.Or(watch, DefaultWatch),
		CanaryWatch: cmp.Or(watch, DefaultCanaryWatch),
	})
	if err != nil {
		return "", nil, err
	}

	limits := rollout.Options{AtOnce: rollout.Portion{N: a.Concurrency}, MaxErrors: rollout.Portion{N: a.MaxErrors}}
	for _, id := range a.Canaries {
		limits.CanarySets = append(limits.CanarySets, string(id))
	}
	plan, err := p.Plan(ctx, api, limits)
	if err != nil {
		return "", nil, err
	}

	for _, id := range approvalOf(plan).Hosts {
		delete(absent, id)
	}
	if len(absent) > 0 {
		names := nodeset.Fold(slices.Collect(maps.Values(absent)))
		hint := strings.Join(append(p.Notes, "nothing was installed; plan again"), "; ")
		return "", nil, fleet.Errorf(fleet.Conflict, "hosts of the plan are offline, removed, or outside your roles: %.200s", names).
			WithHint("%s", hint)
	}

	id, err = i.Detach(ctx, api, plan, limits)
	return id, p.Notes, err
}
