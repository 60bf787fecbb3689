// Package rollout applies a change to hosts in phases: canaries, the other hosts, and
// then the voters. Ordinary commands, patching and upgrades share one plan, and differ in
// Options. The voters carry out the plan of a patch installation.
package rollout

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/lib/sleep"
	"fleet/node/operator"
	"fleet/node/operator/targets"
	"fleet/node/spec/nodeset"
	"fleet/node/spec/warning"
	"fleet/node/trust/ops"
)

// Hosts returns the current state of all hosts.
func Hosts(ctx context.Context, api *client.Client) ([]Host, error) {
	nodes, err := targets.Describe(ctx, api, fleet.DescribeNodesRequest{})
	if err != nil {
		return []Host{}, err
	}

	hosts := make([]Host, len(nodes))
	for i, n := range nodes {
		hosts[i] = Host{
			ID:      n.InstanceId,
			Name:    cmp.Or(n.Name, string(n.InstanceId)),
			Version: n.AgentVersion,
			Voter:   n.Role == fleet.RoleNameVoter,
			Leader:  n.Leader,
			Online:  n.PingStatus == fleet.PingOnline,

			platform: n.Platform,
			replaced: slices.Contains(n.Warnings, warning.BinaryReplaced.Code),
		}
		if d, err := fleet.ParseDigest(n.AgentDigest); err == nil {
			hosts[i].Digest = d
		}
	}
	return hosts, nil
}

// New plans a rollout on nodes, or on all hosts if nodes is nil.
func New(ctx context.Context, api *client.Client, nodes []fleet.NodeView, o Options) (Plan, error) {
	selected := targets.NamesByID(nodes)
	excluded := func(id fleet.NodeID) bool {
		_, ok := selected[id]
		return nodes != nil && !ok
	}

	canaries, err := findNamedCanaries(ctx, api, o)
	if err != nil {
		return Plan{}, err
	}
	for _, n := range canaries {
		// An ordinary command needs every named canary. For other rollouts, see requireCanary.
		if o.Plain && excluded(n.InstanceId) {
			name := cmp.Or(n.Name, string(n.InstanceId))
			err := operator.Usagef("%s: %s is not one of the target hosts", strings.Join(o.CanarySets, ","), name)
			return Plan{}, operator.InOption("canary", err)
		}
		o.named = append(o.named, n.InstanceId)
	}

	hosts, err := Hosts(ctx, api)
	if err != nil {
		return Plan{}, err
	}
	hosts = slices.DeleteFunc(hosts, func(h Host) bool { return excluded(h.ID) })
	plan := makePlan(hosts, o)
	return plan, plan.requireCanary(o)
}

// findNamedCanaries returns the hosts in o.CanarySets, which has names or ranges such as web[1-3].
func findNamedCanaries(ctx context.Context, api *client.Client, o Options) ([]fleet.NodeView, error) {
	if len(o.CanarySets) == 0 {
		return nil, nil
	}

	named, err := targets.Expand(ctx, api, "canary", o.CanarySets, o.For...)
	if fleet.KindOf(err) == fleet.Invalid && strings.HasSuffix(o.CanarySets[0], "%") {
		// Other flags take percentages, so explain --canary 10% instead of calling it a bad node set.
		explanation := fleet.Errorf(fleet.Invalid, "takes a number or host names, not a percentage: %s", o.CanarySets[0])
		return nil, operator.InOption("canary", explanation)
	}
	if err != nil {
		return nil, err
	}
	return named.Nodes, nil
}

// requireCanary rejects a plan that would start without the requested canaries.
func (p Plan) requireCanary(o Options) error {
	if len(p.Phases) == 0 || p.Phases[0].Name == Canaries {
		return nil
	}

	// The plan has no canary phase. That is an error if an ordinary command was to try some of its
	// hosts first, or if canaries were named and none of them was upgraded in an earlier attempt.
	wantsSomeFirst := o.Canary > 0 && o.Canary < p.Hosts()
	named := func(h Host) bool { return slices.Contains(o.named, h.ID) }
	switch {
	case o.Plain && wantsSomeFirst:
		return fleet.Errorf(fleet.Conflict, "no host can be the canary, because none is online: %s", nodeset.Fold(Names(p.Phases[0].Hosts))).
			WithHint("try again when one is online, or wait for a specific host with --canary NAME")
	case len(o.named) > 0 && !slices.ContainsFunc(p.Done, named):
		why := "not among the target hosts"
		if slices.ContainsFunc(p.Away, named) {
			why = "offline"
		}
		return fleet.Errorf(fleet.Conflict, "nothing was started, because the canaries are %s: %s", why, strings.Join(o.CanarySets, ",")).
			WithHint("name other hosts, or let fleet choose with --canary 1")
	}
	return nil
}

// Names returns the names of hosts.
func Names(hosts []Host) []string {
	return operator.Map(hosts, func(h Host) string { return h.Name })
}

// Nodes returns the entry in nodes for each of the hosts, in the order of hosts.
func Nodes(hosts []Host, nodes []fleet.NodeView) (among []fleet.NodeView) {
	index := map[fleet.NodeID]int{}
	for i, n := range nodes {
		index[n.InstanceId] = i
	}
	for _, h := range hosts {
		if i, ok := index[h.ID]; ok {
			among = append(among, nodes[i])
		}
	}
	return among
}

// Stopped reports that a rollout did not continue after a phase.
type Stopped struct {
	Phase  string
	Failed int // number of failed hosts in the phase
	Reason string
}

func (s *Stopped) Error() string { return fmt.Sprintf("stopped at the %s: %s", s.Phase, s.Reason) }

// Run calls step for the hosts of each phase in turn, and for each voter separately.
// It ends with step's first error, or with *Stopped if too many hosts of a phase failed.
func (p Plan) Run(ctx context.Context, api *client.Client, step func(Phase, []Host) (failed int, err error)) error {
	for _, phase := range p.Phases {
		if err := p.runPhase(ctx, api, phase, step); err != nil {
			return err
		}
	}
	return nil
}

// runPhase calls step until all hosts of a phase have finished, or too many have failed.
func (p Plan) runPhase(ctx context.Context, api *client.Client, phase Phase, step func(Phase, []Host) (failed int, err error)) error {
	done, failed := 0, 0
	for {
		next := phase.Next(done, failed)
		if next == nil {
			break
		}
		if next[0].Voter { // Next returns a voter on its own
			if err := awaitVoters(ctx, api, next[0]); err != nil {
				return &Stopped{Phase: phase.Name, Reason: err.Error()}
			}
		}
		if p.round > 0 { // the most hosts in one step
			next = next[:min(len(next), p.round)]
		}

		// The error limit applies to the whole phase, so each step gets what is left of it.
		rest := phase
		rest.MaxErrors -= failed
		failedInStep, err := step(rest, next)
		if err != nil {
			return err
		}
		done += len(next)
		failed += failedInStep
	}

	if failed > phase.MaxErrors {
		return &Stopped{Phase: phase.Name, Failed: failed, Reason: operator.Count(failed, "host") + " failed"}
	}
	return nil
}

// awaitVoters waits until all voters are reachable, so that restarting next cannot cause a
// loss of quorum.
func awaitVoters(ctx context.Context, api *client.Client, next Host) error {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Minute)
	defer cancel()

	for {
		err := checkVotersReachable(ctx, api)
		if err == nil {
			return nil
		}
		if !sleep.For(ctx, time.Second) {
			return fmt.Errorf("did not start on %s: all other voters must be reachable: %w", next.Name, err)
		}
	}
}

func checkVotersReachable(ctx context.Context, api *client.Client) error {
	var quorum fleet.DescribeQuorumResult
	if err := ops.DescribeQuorum.Call(ctx, api, fleet.DescribeQuorumRequest{}, &quorum); err != nil {
		return err
	}

	var unreachable []string
	for _, m := range quorum.Members {
		if m.Role == fleet.RoleNameVoter && !m.Reachable {
			unreachable = append(unreachable, cmp.Or(m.Name, string(m.InstanceId)))
		}
	}
	if len(unreachable) > 0 {
		return fleet.Errorf(fleet.NoQuorum, "cannot reach %s", nodeset.Fold(unreachable))
	}
	return nil
}

// Progress receives the events of a rollout. Both fields are required.
type Progress[Result any] struct {
	Sent     func(phase string, hosts []Host, commandID string)
	Finished func(*Result)
}

// Detached reports that waiting for a command failed. The command continues.
type Detached struct {
	CommandID string
	Err       error
}

func (d *Detached) Error() string { return d.Err.Error() }
func (d *Detached) Unwrap() error { return d.Err }
