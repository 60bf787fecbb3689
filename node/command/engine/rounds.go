package engine

// A command lists its hosts and must fit in a log entry, which limits their number. A task with more
// hosts runs in rounds: consecutive steps, each with an ordinary command for some of the hosts.
// MaxConcurrency and MaxErrors apply to all rounds together.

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

// encodeRequest returns req as JSON, addressed to ids. A list that is too long for SSM's InstanceIds
// is packed in binary form.
func encodeRequest(req ssm.SendCommandRequest, ids []string) (_ []byte, err error) {
	listed := struct {
		*ssm.SendCommandRequest
		PackedInstanceIds []byte `json:"PackedInstanceIds,omitempty"`
	}{SendCommandRequest: &req}

	if len(ids) <= entry.MaxInstanceIDs {
		req.InstanceIds = ids
	} else {
		listed.PackedInstanceIds, err = entry.PackIDs(ids)
		if err != nil {
			return nil, err
		}
	}
	return json.Marshal(listed)
}

// A tally sums the rounds of a task, or describes its only step. It ignores the canaries.
type tally struct {
	status    fleet.ExecutionStatus // the worst status of any round
	reason    string                // the first reason of a failed round
	maxErrors string                // the first round's MaxErrors, which is the limit for all rounds

	rounds    int
	hosts     int  // hosts that were sent a command
	cancelled int  // hosts on which it was canceled
	failures  int  // results that count against MaxErrors; see fleet.Command.Failures
	failed    int  // hosts that the steps report as failed; see fleet.HostCounts
	unstarted bool // some hosts were not started
}

func (r *taskRun) tally(task string) (t tally) {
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
		} else if step.Command != "" {
			// The command is missing, which happens only in a forged snapshot. Its hosts are unknown
			// and another round would repeat them, so make stopRounds end the task.
			t.cancelled++
		}
	}
	return t
}

// absoluteLimits converts a rate control, such as "10%", to numbers for a task with this many
// hosts. It uses a placeholder command, so that the rounding is the same as for a real one.
func absoluteLimits(maxConcurrency, maxErrors string, hosts int) (concurrency, failures int) {
	placeholder := fleet.Command{MaxConcurrency: maxConcurrency, MaxErrors: maxErrors, Targets: make([]fleet.NodeID, hosts)}
	return placeholder.Limits()
}

// allowedFailures returns how many failures MaxErrors allows among this many hosts.
func (t tally) allowedFailures(hosts int) int {
	_, allowed := absoluteLimits("", t.maxErrors, hosts)
	return allowed
}

// exceededReason returns the reason to show for a task that had too many failures.
func (t tally) exceededReason() string {
	return "more hosts failed than MaxErrors " + t.maxErrors + " allows"
}

// stopRounds ends a step without a command if the earlier rounds were cancelled or had too many
// failures, and reports whether it did.
func stopRounds(step *fleet.ExecutionStep, earlier tally, remaining int) bool {
	switch {
	case earlier.failures > earlier.allowedFailures(earlier.hosts+remaining):
		step.Status = fleet.ExecutionFailed
		step.Reason = earlier.exceededReason()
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
// Voters go last. b.req has the rate control of the whole task, and is changed to that of the round.
func (r *taskRun) nextRound(b *bound, hosts []*fleet.Node, earlier tally) ([]*fleet.Node, *entry.DerivedCommand, error) {
	total := earlier.hosts + len(hosts)
	maxErrors := cmp.Or(earlier.maxErrors, b.req.MaxErrors)
	concurrency, allowed := absoluteLimits(b.req.MaxConcurrency, maxErrors, total)
	ordered := r.votersLast(hosts)

	// Try all hosts, and then smaller and smaller rounds.
	size := len(hosts)
	for {
		// A percentage refers to the whole task, so a round gets absolute numbers.
		if size < total {
			b.req.MaxConcurrency = strconv.Itoa(concurrency)
			if maxErrors != fleet.Unlimited {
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
func (r *taskRun) roundCommand(b *bound, round []*fleet.Node) (*entry.DerivedCommand, error) {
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
func (r *taskRun) votersLast(hosts []*fleet.Node) []*fleet.Node {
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
