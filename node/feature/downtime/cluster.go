package downtime

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strconv"
	"sync"
	"time"

	"fleet/node/command/engine"
	"fleet/node/fleet"
	"fleet/node/peer/rpc"
	"fleet/raftfsm/state"
)

// This file keeps a patch run from taking a whole cluster out of service. A cluster is the hosts
// that have the same cluster label. Before one of them starts, the leader asks all of them for
// their state:
//
//   - If a change has harmed another member, the host waits, because it could be harmed too.
//   - If a member is down for another reason, or a person has taken it out of service, the host waits
//     too, unless fleet.MaxDownLabel allows one more member to be down.

const (
	askTime            = 3 * time.Second
	unreachableBackoff = 15 * time.Second // how long an unreachable host is not queried again
	maxAsked           = 64               // concurrent requests
)

// answer is a host's reported patch state.
type answer struct {
	rpc.PatchStateResponse
	up bool // a host whose state is unknown counts as down

	changing bool // it has asked for a turn, and is using it; see withDrainState
}

// ask queries hosts in parallel for their patch state and that of their command, if any.
func (g *Gate) ask(ctx context.Context, hosts []target) []answer {
	return askEach(ctx, hosts, g.askOne)
}

func askEach(ctx context.Context, hosts []target, ask func(context.Context, target) answer) []answer {
	answers := make([]answer, len(hosts))
	slots := make(chan struct{}, maxAsked)
	var all sync.WaitGroup
	for i, t := range hosts {
		slots <- struct{}{}
		all.Go(func() {
			defer func() { <-slots }()
			answers[i] = ask(ctx, t)
		})
	}
	all.Wait()
	return answers
}

// askOne queries one host, and records whether it was reachable.
func (g *Gate) askOne(ctx context.Context, t target) answer {
	ctx, cancel := context.WithTimeout(ctx, askTime)
	defer cancel()
	resp, err := g.host.PatchState(ctx, t.node, &rpc.PatchStateRequest{Command: t.command})

	g.mu.Lock()
	defer g.mu.Unlock()
	if err != nil {
		g.unreachable[t.node] = time.Now()
		return answer{}
	}
	delete(g.unreachable, t.node)
	return answer{PatchStateResponse: *resp, up: true}
}

// A survey asks the members of each cluster at most once, for one decision about a command.
type survey struct {
	*Gate
	v       state.View
	c       *fleet.Command
	answers map[fleet.NodeID]answer
	locks   hostLocks
}

func (g *Gate) survey(v state.View, c *fleet.Command) *survey {
	return &survey{Gate: g, v: v, c: c, answers: map[fleet.NodeID]answer{}, locks: locksFor(v, c)}
}

func clusterOf(v state.View, id fleet.NodeID) string {
	if n := v.Node(id); n != nil {
		return n.Labels[fleet.ClusterLabel]
	}
	return ""
}

// askMembers fills s.answers. A member that was just unreachable is not asked, and counts as down.
func (s *survey) askMembers(ctx context.Context, members []*fleet.Node) {
	var hosts []target
	s.mu.Lock()
	for _, n := range members {
		if _, asked := s.answers[n.ID]; asked {
			continue
		}
		retryDue := time.Since(s.unreachable[n.ID]) > unreachableBackoff
		mayBeRebooting := s.v.PatchHost(n.ID).Kind == state.PatchInstalling || hasDrainTurn(s.v, n.ID)
		if retryDue || mayBeRebooting {
			hosts = append(hosts, target{node: n.ID})
		}
	}
	s.mu.Unlock()

	for i, a := range askEach(ctx, hosts, s.askMember) {
		s.answers[hosts[i].node] = a
	}
}

func (s *survey) askMember(ctx context.Context, t target) answer {
	patching := s.askOne(ctx, t)
	return s.withDrainState(ctx, s.v, t.node, patching)
}

// describeProblem describes the problem that patching, a reboot or an association caused on a member, or returns "".
// It prefers the member's own answer, and falls back to what the voters have recorded.
func (s *survey) describeProblem(id fleet.NodeID) string {
	a := s.answers[id]
	recorded := s.v.PatchHost(id)
	row := target{s.c.ID, id}.row(s.v)
	failed := row != nil && engine.PatchOutcome(row) == fleet.PatchFailed
	hold, holdFailed := failedHold(a.Holds)

	switch {
	case failed && isRebootCommand(s.c): // the host's patch state does not record this
		return "its reboot failed"
	case a.up && a.Trouble == "" && holdFailed:
		return fleet.ReasonDrained + hold.String()
	case a.up:
		return state.PatchHost{Drained: a.Drained, Text: a.Trouble}.Problem()
	case recorded.Kind != "":
		return cmp.Or(recorded.Problem(), "it has not returned from its installation")
	case hasDrainTurn(s.v, id):
		return "it has not returned from a change or a reboot"
	case failed:
		return "its installation failed"
	}
	return ""
}

// A verdict states whether a host may be patched, given the state of its cluster.
type verdict struct {
	wait string // the member to wait for, and why

	inProgress bool // that member is only using its turn
	locked     bool // a runbook has locked it, possibly for hours
}

// judge applies the rules at the top of this file to a host. The zero verdict lets it proceed.
func (s *survey) judge(ctx context.Context, id fleet.NodeID) verdict {
	cluster := clusterOf(s.v, id)
	var members []*fleet.Node
	if cluster != "" {
		members = s.v.ClusterMembers(cluster)
	}
	if lock := s.locks.waitOf(id, members); lock != "" {
		return verdict{wait: lock, inProgress: true, locked: true}
	}
	if cluster == "" {
		return verdict{}
	}
	s.askMembers(ctx, members)

	needsRepair := s.describeProblem(id) != ""
	held := len(s.answers[id].Holds) > 0
	if held || (needsRepair && s.outOfService(id)) {
		return verdict{} // changing it takes nothing more from the cluster
	}

	var down []string
	for _, n := range members {
		if n.ID == id {
			continue
		}

		if s.answers[n.ID].changing {
			return verdict{wait: changingText(n.ID), inProgress: true}
		}

		// Two running members that both need repair must not wait for each other.
		up := s.answers[n.ID].up
		wouldDeadlock := needsRepair && up
		if harm := s.describeProblem(n.ID); harm != "" && !wouldDeadlock {
			return verdict{wait: fmt.Sprintf("%s: %s", n.ID, harm)}
		}
		if absence := s.describeAbsence(n.ID); absence != "" {
			down = append(down, fmt.Sprintf("%s: %s", n.ID, absence))
		}
	}
	if limit := maxDown(members); len(down) >= limit {
		return verdict{wait: fmt.Sprintf("%s, and %s is %d", down[0], fleet.MaxDownLabel, limit)}
	}
	return verdict{}
}

// describeAbsence returns why a member counts as down, or "".
func (s *survey) describeAbsence(id fleet.NodeID) string {
	a := s.answers[id]
	switch {
	case len(a.Holds) > 0:
		return "it is out of service for " + a.Holds[0].String()
	case !a.up:
		return "it is down"
	case a.Drained: // it runs release 0.6.0, which reports no holds
		return "it is out of service"
	}
	return ""
}

// outOfService reports whether a host is drained. For an undo, a stopped service is enough.
func (s *survey) outOfService(id fleet.NodeID) bool {
	a := s.answers[id]
	if a.Drained {
		return true
	}
	return a.ServiceDown && len(engine.Parameter(s.c, "Undo")) > 0
}

// maxDown returns the lowest limit that any member has, or 1. Anything but a positive number counts as 1.
func maxDown(members []*fleet.Node) int {
	var limits []int
	for _, n := range members {
		if text, ok := n.Labels[fleet.MaxDownLabel]; ok {
			number, _ := strconv.Atoi(text) //nolint:errcheck // see above
			limits = append(limits, number)
		}
	}
	if len(limits) == 0 {
		return 1
	}
	return max(1, slices.Min(limits))
}
