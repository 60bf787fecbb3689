package dispatch

// A command's deadlines exist so that a host that was offline does not start it late. A host that
// is online must not miss them because the leader was busy, or because there was no leader.
//
// Every host keeps a connection to every voter, and a dead connection closes within half a minute.
// So even a new leader knows that a host was online at a deadline: its connection is older than that.
//
// While such a host lacks the command, the leader commits extensions of the delivery deadline, within
// the limits of raftfsm.ExtendedDeadline. Each results in an ordinary ticket with a later start
// deadline, so hosts of all releases accept it, and their journals still discard duplicates. The
// ticket is valid for every target, but the other hosts get nothing after the original deadline.
//
// Under rate control, each release has a start deadline of its own. If that is too close when the
// release is due to be sent, the leader first renews it. The target keeps its concurrency slot.

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"fleet/node/fleet"
	"fleet/node/peer/rpc"
	"fleet/raftfsm"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

const (
	// extendAhead is how long before a deadline the leader extends it. Orders with the old deadline
	// must have time to arrive, because a host that receives a late order refuses the command for good.
	extendAhead = 25 * time.Second

	// deliveryPatience is how long after its last delivery a rate-controlled command is extended for
	// hosts that were tried, and did not answer. Its extensions are otherwise limited only by its start
	// deadline, so one hung agent could keep it open for hours.
	deliveryPatience = 4 * time.Minute

	// maxRenewals is how often one leader renews a target's release. Otherwise a host that is connected
	// but never answers could keep its concurrency slot for as long as the command lasts.
	maxRenewals = 4
)

var errNotSent = fleet.Errorf(fleet.Unavailable, "the delivery waited too long for a free slot")

// onlineSince reports whether a host is connected, and has been since the given stamp. For a stamp
// in the future, it is enough that the host is connected.
func (d *Dispatcher) onlineSince(node fleet.NodeID, stamp int64) bool {
	if d.cfg.Connected == nil {
		return false
	}
	age, connected := d.cfg.Connected(node)
	opened := d.cfg.Now().Add(-age)
	return connected && opened.UnixNano() <= stamp
}

// deliveryDeadline returns the time after which a target that lacks the command must not be sent it.
func (d *Dispatcher) deliveryDeadline(c *fleet.Command, index uint32) time.Time {
	if c.ExtendedTo != 0 && d.onlineSince(c.Targets[index], c.OnlineBy()) {
		return time.Unix(0, c.ExtendedTo)
	}
	return time.Unix(0, c.OnlineBy())
}

// planExtension notes in todo if a target that lacks the command needs a later deadline, or when
// to check that.
func (l *deliveryLoop) planExtension(todo *agenda, c *fleet.Command, index uint32, now time.Time) {
	extendAt := time.Unix(0, c.ReachBy()).Add(-extendAhead)
	if now.Before(extendAt) {
		todo.wakeBy(extendAt)
		return
	}

	h := l.hosts[index]
	if h.refusal != "" || h.held {
		return // the delay is not the leader's
	}
	deliveriesStalled := now.Sub(l.lastDelivery) >= deliveryPatience
	if c.Staged() && h.attempted && deliveriesStalled {
		return
	}
	if !todo.extend {
		todo.extend = l.d.onlineSince(c.Targets[index], c.OnlineBy())
	}
}

// extendDelivery commits a later delivery deadline. It returns false if c cannot have one.
func (l *deliveryLoop) extendDelivery(ctx context.Context, store *state.Store, c *fleet.Command, now time.Time) (bool, error) {
	deadline, ok := raftfsm.ExtendedDeadline(store.View, c, now.UnixNano())
	if !ok {
		return false, nil
	}

	mint := nextMint(c, now)
	mint.Extend = true
	a, err := l.d.cfg.Propose(ctx, mint)
	if err := cmp.Or(err, a.Err); err != nil {
		return false, fmt.Errorf("extend the delivery deadline: %w", err)
	}

	l.d.cfg.Logger.Info("delivery deadline extended for online hosts", "command", c.ID, "until", time.Unix(0, deadline))
	return true, nil
}

// deliverInTime sends a request that was built from c, and may since have waited for a delivery slot.
// It returns errNotSent if the request is out of date.
func (d *Dispatcher) deliverInTime(ctx context.Context, c *fleet.Command, req *rpc.DeliverRequest) (*rpc.DeliverResponse, error) {
	current := d.cfg.Store().Command(c.ID)
	if current == nil || current.NotAfter != c.NotAfter {
		return nil, errNotSent // the retry has the new ticket
	}
	left := d.deliveryDeadline(current, req.Index).Sub(d.cfg.Now())
	if left <= 0 {
		return nil, errNotSent
	}

	// An extended ticket would not stop a host that comes online during the call, after its deadline.
	if current.ExtendedTo != 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, left)
		defer cancel()
	}
	return d.cfg.Deliver(ctx, c.Targets[req.Index], req)
}

// renewLateReleases gives a new start deadline to those of the released targets that need one.
func (l *deliveryLoop) renewLateReleases(ctx context.Context, store *state.Store, c *fleet.Command, released []uint32) error {
	if len(released) == 0 || !raftfsm.ToleratesDelay(store.View, c) {
		return nil
	}

	now := l.d.cfg.Now().UnixNano()
	var late []uint32
	for _, index := range released {
		if l.needsRenewal(c, store.Invocation(c.ID, index), now) {
			late = append(late, index)
		}
	}
	slices.Sort(late)

	for some := range slices.Chunk(late, entry.MaxReleased) {
		a, err := l.d.cfg.Propose(ctx, &entry.Release{Stamp: now, Command: c.ID, Attempt: c.Attempt, Indexes: some, Renew: true})
		if err := cmp.Or(err, a.Err); err != nil {
			return fmt.Errorf("renew releases: %w", err)
		}
		for _, index := range some {
			l.host(index).renewals++
		}
	}
	return nil
}

// needsRenewal reports whether an online target could miss its start deadline for lack of its release.
func (l *deliveryLoop) needsRenewal(c *fleet.Command, row *fleet.Invocation, now int64) bool {
	if row == nil || row.State != fleet.Released {
		return false // the row has advanced during this step
	}

	h := l.hosts[row.Index]
	startBy := c.StartBy(row.Released)
	switch {
	case now < startBy-int64(extendAhead):
		return false
	case max(now, startBy) >= c.NotAfter: // for example, a window's cutoff
		return false
	case h.queued: // the host has the release, and is busy
		return false
	case h.renewals >= maxRenewals:
		return false
	}
	return l.d.onlineSince(c.Targets[row.Index], startBy)
}

// wasSentDirectly reports whether the leader itself sent the order to the host. If a relay fails, it
// is unknown whether anyone tried.
func (o outcome) wasSentDirectly() bool {
	return !o.relayed && !errors.Is(o.err, errNotSent)
}

// notAttempted returns the pending targets that are online, and that this leader never got to.
func (l *deliveryLoop) notAttempted(store *state.Store, c *fleet.Command) (indexes []uint32) {
	if c.Count(fleet.Pending) == 0 || l.d.cfg.Connected == nil {
		return nil
	}

	knowsWhoWasOnline := l.watchedDeadlineAsFollower(c)
	for row := range store.EachInvocation(c.ID) {
		if row.State != fleet.Pending {
			continue
		}
		if h := l.host(row.Index); h.attempted || h.held {
			continue
		}

		node := c.Targets[row.Index]
		if knowsWhoWasOnline && !l.d.onlineSince(node, c.OnlineBy()) {
			continue // no leader could have reached it in time
		}
		if _, connected := l.d.cfg.Connected(node); connected {
			indexes = append(indexes, row.Index)
		}
	}
	return indexes
}

// watchedDeadlineAsFollower reports whether this voter became the leader after c's deadline, but
// was reachable at that time. A younger connection then means that its host was offline. Otherwise
// the cause may be this voter, which was down, cut off or too busy.
func (l *deliveryLoop) watchedDeadlineAsFollower(c *fleet.Command) bool {
	if l.d.since.UnixNano() <= c.OnlineBy() {
		return false
	}

	witnesses := 0
	for _, node := range c.Targets {
		if l.d.onlineSince(node, c.OnlineBy()) {
			witnesses++
		}
	}
	return witnesses > 1 // one could be this voter, which counts as connected even while it is cut off
}
