package engine

// A command lists its hosts, and so does each baseline of a patch group. From entry.RoundLevel,
// a task whose hosts do not fit in one command runs in rounds: consecutive steps that share its
// rate control. Hosts see ordinary commands, so their release does not matter.

import (
	"cmp"
	"encoding/json"
	"slices"
	"strconv"

	"fleet/node/fleet"
	"fleet/node/ssm"
	"fleet/raftfsm/entry"
)

// The size of a round is a power of two, so that small changes to a task do not move hosts
// between rounds. Below minRound, the hosts are not what makes a command too large.
const (
	minRound = 128
	maxRound = 4096
)

// maxHosts returns how many hosts one command can list.
func (r *run) maxHosts() int {
	if r.Features() < entry.RoundLevel {
		return entry.MaxTargetNodes
	}
	return fleet.MaxHosts
}

// encode returns a request for some hosts.
func (r *run) encode(req ssm.SendCommandRequest, ids []string) (_ []byte, err error) {
	listed := struct {
		*ssm.SendCommandRequest
		PackedInstanceIds []byte `json:"PackedInstanceIds,omitempty"`
	}{SendCommandRequest: &req}

	switch {
	case len(ids) <= entry.MaxInstanceIDs:
		req.InstanceIds = ids
	case r.Features() < entry.RoundLevel:
		req.Targets = []ssm.Target{{Key: "InstanceIds", Values: ids}}
	default:
		listed.PackedInstanceIds, err = entry.PackIDs(ids)
		if err != nil {
			return nil, err
		}
	}
	return json.Marshal(listed)
}

// A tally sums the rounds of a task, or describes its only step. It ignores the canaries.
type tally struct {
	status    fleet.ExecutionStatus // the worst
	reason    string                // the first reason of a failed round
	maxErrors string                // for all rounds together

	rounds, hosts, cancelled int
	failures                 int  // as in fleet.Command.Failures
	failed                   int  // as in fleet.HostCounts
	unstarted                bool // some hosts were not started
}

func (r *run) tally(task string) (t tally) {
	for _, step := range r.e.Steps {
		if step.Task != task || step.Canaries {
			continue
		}

		if slices.Index(severity, step.Status) > slices.Index(severity, t.status) {
			t.status = step.Status
		}
		if step.Status == fleet.ExecutionFailed {
			t.reason = cmp.Or(t.reason, step.Reason)
		}

		t.rounds++
		t.failed += step.Counts.Failed
		unsent := step.Command == "" && step.Status != fleet.ExecutionSuccess
		if unsent || step.Counts.NotStarted > 0 {
			t.unstarted = true
		}

		if c := r.Command(step.Command); c != nil {
			t.maxErrors = cmp.Or(t.maxErrors, c.MaxErrors)
			t.hosts += len(c.Targets)
			t.failures += c.Failures()
			t.cancelled += c.Count(fleet.Cancelled)
		} else if step.Command != "" { // only in a forged snapshot; another round would repeat its hosts
			t.cancelled++
		}
	}
	return t
}

// allowed returns how many failures MaxErrors allows among this many hosts.
func (t tally) allowed(hosts int) int {
	whole := fleet.Command{MaxErrors: t.maxErrors, Targets: make([]fleet.NodeID, hosts)}
	_, allowed := whole.Limits()
	return allowed
}

func (t tally) exceeded() string {
	return "more hosts failed than MaxErrors " + t.maxErrors + " allows"
}

// stopRounds ends a step without a command if the earlier rounds were cancelled or had too many
// failures, and reports whether it did.
func stopRounds(step *fleet.ExecutionStep, earlier tally, remaining int) bool {
	switch {
	case earlier.failures > earlier.allowed(earlier.hosts+remaining):
		step.Status = fleet.ExecutionFailed
		step.Reason = earlier.exceeded()
	case earlier.cancelled > 0:
		step.Status = fleet.ExecutionCancelled
		step.Reason = "an earlier round was cancelled"
	default:
		return false
	}
	step.Counts.NotStarted = remaining
	return true
}

// nextRound returns the hosts that the next command of a task can hold, by ID, and the command.
// Voters go last. The rate control in b is for the whole task.
func (r *run) nextRound(b *bound, hosts []*fleet.Node, earlier tally) ([]*fleet.Node, *entry.DerivedCommand, error) {
	whole := fleet.Command{
		MaxConcurrency: b.req.MaxConcurrency,
		MaxErrors:      cmp.Or(earlier.maxErrors, b.req.MaxErrors),
		Targets:        make([]fleet.NodeID, earlier.hosts+len(hosts)),
	}
	concurrency, allowed := whole.Limits()
	ordered := r.votersLast(hosts)

	// Try all hosts, and then smaller and smaller rounds.
	size := len(hosts)
	for {
		// A percentage refers to the whole task, so a round gets absolute numbers.
		if size < len(whole.Targets) {
			b.req.MaxConcurrency = strconv.Itoa(concurrency)
			if whole.MaxErrors != fleet.Unlimited {
				b.req.MaxErrors = strconv.Itoa(allowed - earlier.failures)
			}
		}

		round := slices.SortedFunc(slices.Values(ordered[:size]), func(a, b *fleet.Node) int { return cmp.Compare(a.ID, b.ID) })
		command, err := r.roundCommand(b, round)
		if err == nil {
			return round, command, nil
		}
		if fleet.KindOf(err) != fleet.TooLarge || size <= minRound {
			return round, command, err
		}
		size = smallerRound(size)
	}
}

// roundCommand is like commandFor, but also checks that the command fits in an entry with the record.
func (r *run) roundCommand(b *bound, round []*fleet.Node) (*entry.DerivedCommand, error) {
	command, err := r.commandFor(b, round)
	if err != nil {
		return command, err
	}

	// Leave room for the step and for all hosts to be offline, so that offline hosts do not
	// change the rounds.
	const stepSize = 1 << 10
	size := len(command.Request) + len(command.Document) + offlineIndexSize*len(round) + stepSize
	return command, r.checkRoom(size)
}

// smallerRound returns the largest power of two that is less than size and at most maxRound.
func smallerRound(size int) int {
	next := maxRound
	for next >= size {
		next /= 2
	}
	return next
}

// votersLast returns a copy of hosts with the voters moved to the end.
func (r *run) votersLast(hosts []*fleet.Node) []*fleet.Node {
	trust := r.Trust()
	var others, voters []*fleet.Node
	for _, n := range hosts {
		if trust.HasVoter(n.ID) {
			voters = append(voters, n)
		} else {
			others = append(others, n)
		}
	}
	return append(others, voters...)
}
