package patching

import (
	"slices"
	"strconv"

	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/run"
)

// minSplit is the minimum number of hosts for which an oversized request is split. With fewer
// hosts, their IDs are not what makes the request too large.
const minSplit = 200

// sendInHalves runs a command that is too large for one request. The request lists the hosts of each
// patch group's baseline, so it shrinks with fewer hosts. The limits in o apply to all hosts together.
//
// send runs one half, called a round, and records its results in set.Hosts. If the first round is
// canceled or has too many failures, the second is skipped, and done is called for each of its hosts.
func (set *Set) sendInHalves(nodes []fleet.NodeView, o run.Options, done func(*Host), send func([]fleet.NodeView, run.Options) error) error {
	// Resolve percentages now, or they would refer to half of the hosts. Limits uses only the number
	// of targets, so their IDs can be empty.
	whole := fleet.Command{MaxConcurrency: o.Concurrency, MaxErrors: o.MaxErrors, Targets: make([]fleet.NodeID, len(nodes))}
	concurrency, maxErrors := whole.Limits()
	o.Concurrency = strconv.Itoa(concurrency)
	o.MaxErrors = strconv.Itoa(maxErrors)

	first, second := nodes[:len(nodes)/2], nodes[len(nodes)/2:]
	if err := send(first, o); err != nil {
		set.Notes = append(set.Notes, "a later round of "+operator.Count(len(second), "host")+" was not started")
		return err
	}

	// The second half gets the remaining error budget.
	failures, cancelled := set.roundOutcome(first)
	if failures <= maxErrors && !cancelled {
		o.MaxErrors = strconv.Itoa(maxErrors - failures)
		return send(second, o)
	}

	for _, n := range second {
		h := set.Hosts[n.InstanceId]
		h.Status = fleet.Terminated.Details()
		h.Reason = "an earlier round was cancelled or had too many failures"
		done(h)
	}
	return nil
}

// roundOutcome returns how many hosts of a finished round count toward MaxErrors, and whether any was
// canceled. As in fleet.Command.Failures, a host that stopped responding counts as a failure.
func (set *Set) roundOutcome(nodes []fleet.NodeView) (failures int, cancelled bool) {
	failedStatuses := []string{fleet.Failed.Details(), fleet.ExecutionTimedOut.Details(), fleet.Interrupted.Details()}
	for _, n := range nodes {
		h := set.Hosts[n.InstanceId]
		if slices.Contains(failedStatuses, h.Status) || h.Has(fleet.HostSilent) {
			failures++
		}
		if h.Status == fleet.Cancelled.Details() {
			cancelled = true
		}
	}
	return failures, cancelled
}
