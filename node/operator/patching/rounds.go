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

// sendInHalves runs a command that is too large for one request, because the baselines of
// patch groups list their hosts. It calls send for each half of the hosts in turn. The
// limits in o apply to all hosts together.
func (p *Set) sendInHalves(nodes []fleet.NodeView, o run.Options, done func(*Host), send func([]fleet.NodeView, run.Options) error) error {
	// Resolve percentages now, or they would refer to half of the hosts.
	whole := fleet.Command{MaxConcurrency: o.Concurrency, MaxErrors: o.MaxErrors, Targets: make([]fleet.NodeID, len(nodes))}
	concurrency, allowed := whole.Limits()
	o.Concurrency = strconv.Itoa(concurrency)
	o.MaxErrors = strconv.Itoa(allowed)

	first, second := nodes[:len(nodes)/2], nodes[len(nodes)/2:]
	if err := send(first, o); err != nil {
		p.Notes = append(p.Notes, "a later round of "+operator.Count(len(second), "host")+" was not started")
		return err
	}

	// The second half gets the remaining error budget. Count as fleet.Command.Failures does.
	failures := []string{fleet.Failed.Details(), fleet.ExecutionTimedOut.Details(), fleet.Interrupted.Details()}
	cancelled := false
	for _, n := range first {
		h := p.Hosts[n.InstanceId]
		if slices.Contains(failures, h.Status) || fleet.HostSilent.In(h.Reason) {
			allowed--
		}
		cancelled = cancelled || h.Status == fleet.Cancelled.Details()
	}
	if allowed >= 0 && !cancelled {
		o.MaxErrors = strconv.Itoa(allowed)
		return send(second, o)
	}

	for _, n := range second {
		h := p.Hosts[n.InstanceId]
		h.Status, h.Reason = fleet.Terminated.Details(), "an earlier round was cancelled or had too many failures"
		done(h)
	}
	return nil
}
