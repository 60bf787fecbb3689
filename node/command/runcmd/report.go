package runcmd

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"time"

	"fleet/node/command/journal"
	"fleet/node/fleet"
	"fleet/node/lib/sleep"
	"fleet/node/trust/ticket"
)

// This file sends the results of finished commands to the voters, and retries each until it is
// acknowledged with its index in their log. If a command came through a relay, its result is first
// offered to that relay (relayed.go), and sent directly only if no acknowledgement comes back in time.

const (
	maxReports    = 4               // concurrent reports
	reportTimeout = 2 * time.Minute // per attempt, including blobs

	firstBackoff = time.Second
	maxBackoff   = time.Minute

	// denialBackoff is the delay after an error that every voter would return. It may clear up,
	// for example if the voter was behind, but not soon.
	denialBackoff = 10 * time.Minute
	quickDenials  = 3 // attempts before denialBackoff applies

	// compactEvery is how often the journal is compacted. compactCheck is how often its size is
	// checked for an early compaction.
	compactEvery = time.Hour
	compactCheck = time.Minute
	compactAbove = 4 << 20 // bytes
)

// ErrLeftFleet is the error of a Report on a host that has left its fleet or was removed.
var ErrLeftFleet = errors.New("this host is no longer in the fleet")

// backoff returns the delay before attempt tries+1 of a report. chance (0 to 1) scales it from
// half to the full delay, so that hosts that lost contact together do not retry together.
func backoff(tries int, kind fleet.Kind, chance float64) time.Duration {
	d := sleep.Backoff{First: firstBackoff, Max: maxBackoff}.After(tries - 1)
	switch kind {
	case fleet.Denied, fleet.Invalid, fleet.NotFound, fleet.TooLarge:
		if tries > quickDenials {
			d = denialBackoff
		}
	}
	return d/2 + time.Duration(chance*float64(d/2))
}

// pending is an unacknowledged result.
type pending struct {
	due   time.Time // of the next attempt
	tries int       // failed attempts
	busy  bool      // an attempt is in flight
}

// reportAnswer is how one attempt to report a result ended.
type reportAnswer struct {
	key   journal.Key
	index uint64 // log index of the committed result
	err   error
	gone  bool // the journal has dropped it, or no voter will ever accept it
}

// report sends results to the voters until ctx is done, and then waits for the attempts in flight.
// Each attempt has its own goroutine, but only this one uses waiting.
func (r *Runner) report(ctx context.Context) {
	waiting := map[journal.Key]*pending{}
	answers := make(chan reportAnswer, maxReports)
	inFlight := 0

	for {
		done := ctx.Done()
		stopping := ctx.Err() != nil // read once, because it can change at any time
		if stopping {
			done = nil // wait only for reports in flight
		}

		// Add the new results, and remove those that were acknowledged through a relay.
		for _, k := range r.takeFresh() {
			relayTime := r.notifyWatchers(k)
			waiting[k] = &pending{due: time.Now().Add(relayTime)}
		}
		r.takeAcked(waiting)

		freeSlots := maxReports - inFlight
		if stopping {
			freeSlots = 0
		}
		due, untilNext := dueReports(waiting, freeSlots)
		for _, k := range due {
			waiting[k].busy = true
			inFlight++
			go func() { answers <- r.send(ctx, k) }() // awaited below
		}
		if stopping && inFlight == 0 {
			return
		}

		select {
		case <-done:
		case <-r.wakeReporter:
		case <-time.After(untilNext):
		case a := <-answers:
			inFlight--
			r.handleAnswer(waiting, a)
		}
	}
}

// dueReports returns up to limit results to send now, and the time until another one becomes due.
func dueReports(waiting map[journal.Key]*pending, limit int) (due []journal.Key, untilNext time.Duration) {
	untilNext = time.Hour // if none is scheduled; a new result ends the wait
	for k, p := range waiting {
		if p.busy {
			continue
		}
		if wait := time.Until(p.due); wait > 0 {
			untilNext = min(untilNext, wait)
		} else if len(due) < limit {
			due = append(due, k)
		}
	}
	return due, untilNext
}

// takeFresh returns the results that were queued for reporting since the last call.
func (r *Runner) takeFresh() []journal.Key {
	r.mu.Lock()
	defer r.mu.Unlock()
	fresh := r.fresh
	r.fresh = nil
	return fresh
}

// send reports one result.
func (r *Runner) send(ctx context.Context, k journal.Key) reportAnswer {
	ctx, cancel := context.WithTimeout(ctx, reportTimeout)
	defer cancel()

	e, ok := r.cfg.Journal.Lookup(k)
	if !ok {
		return reportAnswer{key: k, gone: true}
	}
	if e.Finished == nil {
		return reportAnswer{key: k, err: fleet.Errorf(fleet.Corrupt, "the journal has no result for %s", k)}
	}

	// A missing blob must not block the result.
	blobs := slices.DeleteFunc(slices.Clone(e.Finished.Blobs), func(d fleet.Digest) bool { return !r.cfg.Blobs.Has(d) })
	index, err := r.cfg.Report(ctx, e.Finished.Result, e.Finished.Detail, blobs)
	if r.isReportAbandoned(&e, err) {
		r.cfg.Logger.Warn("result will not be reported: the host was removed or the fleet was restored",
			"command", k.Command, "err", err)
		return reportAnswer{key: k, gone: true}
	}

	if err != nil {
		return reportAnswer{key: k, index: index, err: err}
	}
	if index == 0 {
		return reportAnswer{key: k, err: fleet.Errorf(fleet.Unknown, "the voter accepted the result but returned no log index")}
	}

	// If the command was a session, ask whether it was revoked. If that fails, the result stays
	// unacknowledged, so that the next report asks again.
	err = r.killIfRevoked(ctx, &e)
	return reportAnswer{key: k, index: index, err: err}
}

// isReportAbandoned reports whether a report has failed permanently. The result stays in the journal,
// so it is retried once after an agent restart.
func (r *Runner) isReportAbandoned(e *journal.Entry, failure error) bool {
	if fleet.KindOf(failure) != fleet.NotFound {
		return errors.Is(failure, ErrLeftFleet)
	}

	// The voter does not know the command. That is expected if the fleet was restored from a backup
	// since, which starts a new epoch. Otherwise a single voter must not be able to discard a result.
	t, err := ticket.ParseUnverified(e.Ticket)
	return err == nil && t.Epoch < r.cfg.Trust().Epoch
}

// handleAnswer schedules a retry after a failed report. Otherwise it journals the acknowledgement,
// if there is one, and lets the blob store evict the command's output.
func (r *Runner) handleAnswer(waiting map[journal.Key]*pending, a reportAnswer) {
	p := waiting[a.key]
	p.busy = false
	if a.err != nil {
		r.scheduleReportRetry(a.key, p, a.err)
		return
	}

	if !a.gone {
		err := r.cfg.Journal.Acknowledge(a.key, a.index)
		if r.stopIfJournalFailed(err) {
			return
		}
		if err != nil {
			r.scheduleReportRetry(a.key, p, err)
			return
		}
	}

	delete(waiting, a.key)
	if e, ok := r.cfg.Journal.Lookup(a.key); ok {
		for _, d := range e.Finished.Blobs {
			r.cfg.Blobs.Unpin(d)
		}
	}

	r.mu.Lock()
	r.unreported--
	r.mu.Unlock()
	r.cfg.Logger.Debug("result acknowledged", "command", a.key.Command, "index", a.index)
}

func (r *Runner) scheduleReportRetry(k journal.Key, p *pending, cause error) {
	p.tries++
	delay := backoff(p.tries, fleet.KindOf(cause), rand.Float64())
	p.due = time.Now().Add(delay)
	r.cfg.Logger.Warn("failed to report result", "command", k.Command, "tries", p.tries, "err", cause)
}

// maintainJournal sets the start time of a re-created journal once fleet time is known, and
// compacts the journal periodically.
func (r *Runner) maintainJournal(ctx context.Context) {
	var compactedAt time.Time
	var compactedSize int64
	for {
		wait := compactCheck
		now, timeKnown := r.cfg.Clock.FleetTime()
		if needsStartTime := r.cfg.Journal.Origin() == 0; needsStartTime {
			wait = retryDelay // retry soon: the host accepts no commands until this succeeds
			if timeKnown {
				r.beginJournal(now)
			}
		}

		// A journal can still be large after a compaction, so it must double before another early one.
		size := r.cfg.Journal.Size()
		outgrown := size > compactAbove && size > 2*compactedSize
		due := outgrown || time.Since(compactedAt) >= compactEvery
		if timeKnown && due {
			r.compactJournal(now)
			compactedAt = time.Now()
			compactedSize = r.cfg.Journal.Size()
		}

		if !sleep.For(ctx, wait) {
			return
		}
	}
}

func (r *Runner) beginJournal(now time.Time) {
	if err := r.cfg.Journal.Begin(now.UnixNano()); err != nil {
		if stopped := r.stopIfJournalFailed(err); !stopped {
			r.cfg.Logger.Warn("failed to start new journal", "err", err)
		}
	}
}

func (r *Runner) compactJournal(now time.Time) {
	if err := r.cfg.Journal.Compact(now.UnixNano()); err != nil {
		if stopped := r.stopIfJournalFailed(err); !stopped {
			r.cfg.Logger.Warn("failed to compact journal", "err", err)
		}
	}
}
