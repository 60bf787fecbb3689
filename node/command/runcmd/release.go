package runcmd

import (
	"context"
	"fmt"
	"slices"
	"time"

	"fleet/node/command/journal"
	"fleet/node/fleet"
	"fleet/node/trust/ticket"
)

// Under rate control, a command is staged: it is delivered early, and waits in r.staged. When it is
// this host's turn, a voter sends a signed Release with a start deadline, which moves the command to
// r.queue. This file handles Releases, and fails the commands that wait too long in either place.

const (
	// beginWait is how long Release waits for the command to start before answering, so that one
	// round trip is enough unless the host is busy.
	beginWait = time.Second

	// turnCheck is the maximum interval between deadline checks of staged commands, since fleet
	// time can jump.
	turnCheck = time.Minute
)

// turn is the state of a staged command that has been released.
type turn struct {
	deadline int64         // start deadline
	begun    chan struct{} // closed when the command starts or ends
	over     bool          // true once the begun channel is closed
}

// releaseDeadline reports whether a journal entry is waiting for a Release, and until when. An entry
// with an unparsable ticket is queued normally, and a worker reports the error.
func releaseDeadline(e *journal.Entry) (until int64, ok bool) {
	if e.Starts > 0 || e.Cancel != nil || !ticket.IsStaged(e.Ticket) {
		return 0, false
	}
	t, err := ticket.ParseUnverified(e.Ticket)
	if err != nil {
		return 0, false
	}
	return t.NotAfter, true
}

// Release allows a staged command to start, and waits briefly for it to do so. Accepted means
// that the start is journaled. Staged means that the command is queued behind others; the
// Release must then be resent, because it is held only in memory. An error means that the
// journal failed.
func (r *Runner) Release(ctx context.Context, release []byte) (Answer, error) {
	order, err := r.verifyRelease(release)
	if err != nil {
		r.cfg.Logger.Warn("start order refused", "err", err)
		return refusal(err.Error()), nil
	}

	answer, begun := r.queueReleased(ctx, order)
	if begun == nil {
		return answer, nil
	}
	select {
	case <-begun:
	case <-time.After(beginWait):
	case <-ctx.Done():
	}
	answer, _ = r.Query(order.Command, order.Attempt)
	return answer, nil
}

// verifyRelease parses a Release, and checks that a voter of this fleet signed it.
func (r *Runner) verifyRelease(release []byte) (*ticket.SignedRelease, error) {
	order, err := ticket.ParseSignedRelease(release)
	if err != nil {
		return nil, err
	}
	if err := r.Tickets.VerifyRelease(order, r.cfg.Trust()); err != nil {
		return nil, err
	}
	if order.Fleet != r.cfg.Fleet {
		return nil, fleet.Errorf(fleet.Denied, "the start order belongs to another fleet")
	}
	return order, nil
}

// queueReleased queues a released command. The returned channel is closed when the command starts
// or ends, and is nil if there is nothing to wait for.
func (r *Runner) queueReleased(ctx context.Context, order *ticket.SignedRelease) (_ Answer, begun <-chan struct{}) {
	r.deliveries.Lock()
	defer r.deliveries.Unlock()

	k := journal.Key{Command: order.Command, Attempt: order.Attempt}
	e, ok := r.cfg.Journal.Lookup(k)
	if !ok {
		return Answer{State: NotHere, Reason: "this host does not have the command"}, nil
	}
	if answer, _ := r.Query(k.Command, k.Attempt); answer.State != Staged {
		return answer, nil
	}
	if err := checkRelease(order, &e); err != nil {
		r.cfg.Logger.Warn("start order refused", "command", k.Command, "err", err)
		return refusal(err.Error()), nil
	}

	now, known := r.cfg.Clock.FleetTime()
	switch {
	case !known:
		return NotReadyAnswer("this host has not recently received the time from enough voters"), nil
	case now.Before(time.Unix(0, order.Released).Add(-Skew)):
		reason := fmt.Sprintf("the start order is not valid until %s (now %s)", stamp(order.Released), stamp(now.UnixNano()))
		return NotReadyAnswer(reason), nil
	case now.UnixNano() > order.StartBy:
		// A target is released only once, so the command can never start.
		r.expireLocked(ctx, k, missedDeadlineReason(order.StartBy, now))
		answer, _ := r.Query(k.Command, k.Attempt)
		return answer, nil
	}

	r.mu.Lock()
	defer r.mu.Unlock()
	if _, waiting := r.staged[k]; waiting {
		delete(r.staged, k)
		r.turns[k] = &turn{deadline: order.StartBy, begun: make(chan struct{})}
		r.queue = append(r.queue, k)
		r.cfg.Logger.Info("command released", "command", k.Command)
		signal(r.wake)
	}
	if t := r.turns[k]; t != nil {
		return Answer{State: Staged}, t.begun
	}
	return Answer{State: Staged}, nil // the command is being expired
}

// checkRelease checks that a voter-signed Release matches the journaled command. A single voter signs
// a Release, whereas the command's ticket can require several. So a Release must not widen the ticket:
// it may only choose a start time within the ticket's validity period.
func checkRelease(order *ticket.SignedRelease, e *journal.Entry) error {
	t, err := ticket.ParseUnverified(e.Ticket)
	if err != nil {
		return err
	}
	if order.Root != t.Root || order.Targets != t.Targets || !order.Covers(e.Index) {
		return fleet.Errorf(fleet.Denied, "the start order does not target this host")
	}
	if order.Released < t.Created || order.StartBy > t.NotAfter {
		return fleet.Errorf(fleet.Denied, "the start order's period (%s to %s) is not within the command's (%s to %s)",
			stamp(order.Released), stamp(order.StartBy), stamp(t.Created), stamp(t.NotAfter))
	}
	return nil
}

// startBy returns the start deadline of a released command, or 0 if it has not been released
// since the agent started.
func (r *Runner) startBy(k journal.Key) int64 {
	r.mu.Lock()
	defer r.mu.Unlock()
	if t := r.turns[k]; t != nil {
		return t.deadline
	}
	return 0
}

// notifyStarted notifies waiters that a released command has started.
func (r *Runner) notifyStarted(k journal.Key) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.notifyStartedLocked(k)
}

func (r *Runner) notifyStartedLocked(k journal.Key) {
	if t := r.turns[k]; t != nil && !t.over {
		t.over = true
		close(t.begun)
	}
}

// finishWaiting finishes a staged or queued command at once, because the workers may be busy for hours.
//
// Callers hold r.deliveries, which blocks new commands. (Depart does not, but rejects them.) So if
// the disk is full, finishWaiting waits only briefly, and then puts the command back for a later retry.
func (r *Runner) finishWaiting(ctx context.Context, k journal.Key, o Outcome) {
	ctx, cancel := context.WithTimeout(ctx, retryDelay)
	defer cancel()

	e, ok := r.cfg.Journal.Lookup(k)
	if !ok || e.Finished != nil {
		return
	}
	if e.Starts > 0 {
		return // it started before a crash, and a worker must first kill its leftover processes
	}

	// Dequeue the command first, so that no worker starts it meanwhile.
	r.mu.Lock()
	until, staged := r.staged[k]
	delete(r.staged, k)
	i := slices.Index(r.queue, k)
	queued := i >= 0
	if queued {
		r.queue = slices.Delete(r.queue, i, i+1)
	}
	r.mu.Unlock()
	if !staged && !queued {
		return
	}

	r.finish(ctx, &e, o, nil)
	after, ok := r.cfg.Journal.Lookup(k)
	if !ok || after.Finished != nil {
		return
	}

	// The result could not be written, so put the command back.
	r.mu.Lock()
	defer r.mu.Unlock()
	if staged && after.Cancel == nil {
		r.staged[k] = until // expireLate will retry
		return
	}
	r.queue = append(r.queue, k) // a worker will retry
	signal(r.wake)
}

func (r *Runner) expire(ctx context.Context, k journal.Key, reason string, codes ...fleet.ReasonCode) {
	r.deliveries.Lock()
	defer r.deliveries.Unlock()
	r.expireLocked(ctx, k, reason, codes...)
}

// expireLocked fails a waiting command with DeliveryTimedOut. r.deliveries must be held.
func (r *Runner) expireLocked(ctx context.Context, k journal.Key, reason string, codes ...fleet.ReasonCode) {
	r.finishWaiting(ctx, k, Outcome{State: fleet.DeliveryTimedOut, Code: noExitCode, Reason: reason}.with(codes...))
}

// expireWaiting fails staged and queued commands that miss their start deadline, until ctx is done.
func (r *Runner) expireWaiting(ctx context.Context) {
	for {
		wait := turnCheck
		if now, known := r.cfg.Clock.FleetTime(); known {
			wait = r.expireLate(ctx, now)
		}

		select {
		case <-ctx.Done():
		case <-r.wakeExpiry:
		case <-time.After(wait):
		}
		if ctx.Err() != nil {
			return
		}
	}
}

// expireLate fails the waiting commands whose start deadline has passed at fleet time now, and
// returns how long to wait before the next check.
func (r *Runner) expireLate(ctx context.Context, now time.Time) time.Duration {
	const margin = time.Millisecond // so that the deadline has passed at the next check
	wait := turnCheck
	lateStaged := map[journal.Key]int64{}

	// Only collect the commands here, because expiring one takes r.mu.
	r.mu.Lock()
	for k, until := range r.staged {
		if left := time.Unix(0, until).Sub(now); left < 0 {
			lateStaged[k] = until
		} else {
			wait = min(wait, left+margin)
		}
	}
	lateQueued, nextDeadline := r.overdueCommandsLocked(now.UnixNano())
	r.mu.Unlock()
	if nextDeadline != 0 {
		wait = min(wait, time.Unix(0, nextDeadline).Sub(now)+margin)
	}

	for k, deadline := range lateQueued {
		r.expireQueued(ctx, k, missedDeadlineReason(deadline, now))
	}
	for k, until := range lateStaged {
		r.expire(ctx, k, "still waiting under rate control: "+missedDeadlineReason(until, now))
	}
	return wait
}
