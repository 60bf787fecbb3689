package scheduler

// The next record of an execution depends on facts that are not in the log, such as which hosts are
// offline. This file looks them up on the leader, during one pass over the scheduler's jobs. The
// other voters must compute (derive) the same record before they sign it, so the leader sends them
// its findings with the request.

import (
	"context"
	"slices"
	"time"

	"fleet/node/command/engine"
	"fleet/node/fleet"
	"fleet/node/peer/presence"
	"fleet/node/peer/rpc"
	"fleet/raftfsm/state"
)

// hostView asks the voters which hosts are offline, once in each pass and only if a job needs it.
type hostView struct {
	host  Host
	ctx   context.Context //nolint:containedctx // it lives as long as Lead
	heard map[fleet.NodeID]presence.Seen
	at    time.Time // when heard was fetched; zero if this pass has not needed it yet

	since time.Time // monotonic: when this host began to lead, or its clock was last set

	passMonotonic, passWall time.Time // the start of this pass, by both clocks
}

// reset starts a pass.
func (h *hostView) reset() {
	monotonic := time.Now()
	wall := h.host.Now().Round(0) // strips the monotonic reading

	// Both clocks have advanced equally since the last pass, unless the wall clock was set.
	clockStep := wall.Sub(h.passWall) - monotonic.Sub(h.passMonotonic)
	firstPass := h.passMonotonic.IsZero()
	if firstPass || clockStep.Abs() > maxClockStep {
		h.since = monotonic
	}

	h.passMonotonic = monotonic
	h.passWall = wall
	h.at = time.Time{}
}

// settled reports whether hosts have had time to report. After a power failure, a network
// failure or a clock change, all of them look offline at first.
func (h *hostView) settled() bool { return h.passMonotonic.Sub(h.since) >= h.host.LostAfter() }

func (h *hostView) seen(id fleet.NodeID) presence.Seen {
	if h.at.IsZero() {
		h.heard = h.host.Presence(h.ctx)
		h.at = h.host.Now()
	}
	return h.heard[id]
}

func (h *hostView) offline(id fleet.NodeID) bool {
	seen := h.seen(id)
	return !seen.Online(h.at, h.host.LostAfter())
}

// hostFindings answers questions about hosts while the leader derives one record. It adds the
// answers to the request, so that the other voters derive the same bytes.
type hostFindings struct {
	hosts    *hostView
	req      *rpc.DeriveRequest
	obstacle obstacle         // why the job has been failing, if it has
	rollout  bool             // the record belongs to an association
	previous *state.Execution // that association's last rollout, or nil

	skipped    map[fleet.NodeID]bool
	anyOffline bool // a host was skipped that may still come online
}

// isSkipped implements engine.Input.Offline.
func (f *hostFindings) isSkipped(id fleet.NodeID) bool {
	if f.skipped[id] {
		return true
	}

	switch {
	case f.hosts.offline(id), f.isStillGone(id):
		f.anyOffline = true
	case f.rollout && !f.hosts.seen(id).Associations:
		// A rollout also skips an online host whose agent does not support associations.
	default:
		return false
	}

	f.skipped[id] = true
	f.req.Offline = append(f.req.Offline, id)
	return true
}

// isStillGone reports whether the last rollout gave up on a host, and it has sent no heartbeat since. It
// can still count as online, and would otherwise be the canary of every further attempt.
func (f *hostFindings) isStillGone(id fleet.NodeID) bool {
	if f.previous == nil || !slices.Contains(f.previous.Hosts.Offline, id) {
		return false
	}
	return f.hosts.seen(id).LastSeen.Before(time.Unix(0, f.previous.Started))
}

// output implements engine.Input.Output. If the output is unavailable and the job has been failing
// for outputPatience, it declares the output lost, so that the run does not wait forever.
func (f *hostFindings) output(ctx context.Context, key uint32, c *fleet.Command, row *fleet.Invocation) ([]byte, error) {
	output, err := readStdout(ctx, f.hosts.host, c, row)
	masked := row.Has(fleet.StdoutMasked) // only below entry.Level9: voters of release 0.6.0 would use it as a value
	if masked || (fleet.KindOf(err) == fleet.Unavailable && f.obstacle.outlastsPatience()) {
		// Tell the other voters, so that they derive the same record.
		f.req.Doubtful = append(f.req.Doubtful, key)
		return nil, engine.ErrOutputLost
	}
	return output, err
}
