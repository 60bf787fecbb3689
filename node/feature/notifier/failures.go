package notifier

// This file handles a worker's failures to deliver a notification. A worker sends messages about the
// lines of the audit trail, in order, to a sink such as a webhook. A message that fails is retried with
// backoff, and blocks those after it. The worker gives up only if the sink keeps rejecting the message,
// its content stays unreadable, or its audit lines are missing.
//
// w.since is when the current series of failures began. When a series that was reported ends, or a
// message is dropped, it gets an entry in the history, w.progress.Failures.

import (
	"cmp"
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"strings"
	"time"
	"unicode"

	"fleet/node/feature/sinks"
	"fleet/node/fleet"
	"fleet/node/lib/sleep"
	"fleet/raftfsm/entry"
)

// handleFailure notes a failed attempt, and returns the pause before the next one. It can also give
// up on the message, or on a gap: lines that this voter's copy of the audit trail lacks.
func (w *worker) handleFailure(err error) time.Duration {
	w.attempts++
	if w.attempts == 1 {
		w.since = cmp.Or(w.sendBegan, time.Now()) // an attempt that timed out has been failing since it began
	}

	failure, _ := errors.AsType[*sinks.Error](err) // nil for any other error
	if w.dropIfUndeliverable(err, failure) {
		return 0 // continue with the next message at once
	}

	pause := w.retryPause(failure)

	// Report the notification as failing only if the failure will have lasted for failingAfter.
	alreadyFailing := w.progress.Error != ""
	if alreadyFailing || time.Since(w.since)+pause >= failingAfter {
		if !alreadyFailing {
			w.log.Warn("a notification is failing", "name", w.progress.Name, "err", errorText(err))

			// Even if the clock was set back, because a later LastSent marks a last message.
			w.progress.FailingSince = max(w.failingSince(), w.progress.LastSent+1)
		}
		w.progress.Error = errorText(err)
	}
	return pause
}

// dropIfUndeliverable gives up on the gap or the message that caused err, if more attempts are
// unlikely to help, and reports whether it did. failure is the sink's error in err, or nil.
func (w *worker) dropIfUndeliverable(err error, failure *sinks.Error) bool {
	if missing, isGap := errors.AsType[*gap](err); isGap {
		return w.skipGap(missing, err)
	}
	if len(w.queue.items) == 0 {
		return false
	}

	items := slices.Clone(w.next())
	if drop := w.countRejection(items[0], failure); !drop {
		return false
	}
	first, last := items[0].Record.Seq, items[len(items)-1].Record.Seq
	w.recordFailure(errorText(err), messageDropped, first, last)
	w.remove(items)
	return true
}

// skipGap gives up on missing lines that are not expected to arrive, and reports whether it did.
func (w *worker) skipGap(missing *gap, err error) bool {
	startDeleted := w.host.Trail().Start() > missing.first
	if startDeleted {
		// Skip only the deleted lines. The rest can still arrive.
		missing.last = min(missing.last, w.host.Trail().Start()-1)
	} else if w.mayStillFillGap() {
		return false
	}

	w.recordFailure(err.Error(), messageDropped, missing.first, missing.last)
	w.queue.end = missing.last
	w.advancePosition()
	return true
}

// mayStillFillGap reports whether it is worth waiting for other voters to supply missing lines.
func (w *worker) mayStillFillGap() bool {
	if len(w.host.OtherVoters()) == 0 && w.attempts >= maxRejections {
		return false
	}
	return time.Since(w.since) <= gapWait
}

// retryPause returns the backoff with jitter, or the longer pause that the sink requested. failure can be nil.
func (w *worker) retryPause(failure *sinks.Error) time.Duration {
	pause := sleep.Backoff{First: minBackoff, Max: maxBackoff}.After(w.attempts - 2) // the second attempt is not delayed
	pause -= rand.N(pause / 4)
	if w.attempts == 1 {
		pause = 0
	}

	if failure != nil {
		pause = max(pause, min(failure.RetryAfter, maxBackoff))
	}
	return pause
}

// countRejection counts a failure that is caused by the message itself, and reports whether to drop
// the message, so that those after it can be sent. first is its first item.
func (w *worker) countRejection(first item, failure *sinks.Error) (drop bool) {
	if failure == nil {
		return false
	}
	if !failure.Rejected && !failure.Unreadable {
		return false
	}

	// Times in this layout can be compared as text.
	olderThan := func(age time.Duration) bool {
		return first.Record.Time < w.host.Stamp().Add(-age).UTC().Format(fleet.AuditTimeLayout)
	}
	w.rejections++
	switch {
	case failure.Unreadable: // the host that has the content may only be offline for a while
		return w.rejections >= maxRejections && olderThan(sourceWait)
	case first.upload: // a rejected upload is retried once
		return w.rejections > 1
	}

	// The receiver may be rejecting everything while it is deployed. So wait until both the message
	// and the series of rejections are old enough to rule that out.
	if w.rejecting.IsZero() {
		w.rejecting = time.Now()
	}
	return w.rejections >= maxRejections && olderThan(rejectionWait) && time.Since(w.rejecting) >= rejectionWait
}

// failingSince returns when the current failures began, in Unix nanoseconds on the fleet's clock.
func (w *worker) failingSince() int64 {
	began := w.host.Stamp().Add(-time.Since(w.since))
	return cmp.Or(w.progress.FailingSince, began.UnixNano())
}

// noteRecovery ends a period of failures, which has delayed the audit lines up to last.
func (w *worker) noteRecovery(last uint64) {
	if w.progress.Error != "" {
		w.log.Info("a notification has recovered", "name", w.progress.Name)
		w.recordFailure(w.progress.Error, messageDelayed, min(w.progress.Seq+1, last), last)
	}
	w.attempts, w.rejections = 0, 0
}

// The values of recordFailure's dropped.
const (
	messageDropped = true
	messageDelayed = false
)

// recordFailure adds the failure of the audit lines from first to last to the history, and resets
// the count of attempts. Messages that are dropped in a row share an entry.
func (w *worker) recordFailure(text string, dropped bool, first, last uint64) {
	p := &w.progress
	f := fleet.DeliveryFailure{
		Since:    w.failingSince(),
		Until:    w.host.Stamp().UnixNano(),
		Attempts: max(1, w.attempts),
		Error:    text,
		Dropped:  dropped,
		First:    first,
		Last:     last,
	}

	kept := p.Failures
	if dropped && len(kept) > 0 {
		previous := kept[len(kept)-1]
		nothingSentSince := previous.Until >= p.LastSent
		if previous.Dropped && previous.Error == text && nothingSentSince {
			f.Since = previous.Since
			f.First = previous.First
			f.Attempts += previous.Attempts
			kept = kept[:len(kept)-1]
		}
	}

	if dropped {
		w.log.Error("a notification dropped a message", "name", p.Name, "first", first, "last", last, "err", text)
	}

	// The list is copied, because w.committed shares it.
	excess := max(0, len(kept)+1-entry.KeptFailures)
	p.Failures = slices.Concat(kept[excess:], []fleet.DeliveryFailure{f})
	p.FailingSince = 0
	p.Error = ""
	w.attempts, w.rejections = 0, 0
}

// errorText returns an error as one short line. It can quote a server.
func errorText(err error) string {
	text := strings.Map(func(r rune) rune {
		if !unicode.IsPrint(r) {
			return ' '
		}
		return r
	}, err.Error())
	if len(text) > entry.MaxDeliveryError {
		text = strings.ToValidUTF8(text[:entry.MaxDeliveryError-len(entry.Truncated)], "") + entry.Truncated
	}
	return text
}

// backOff waits, but no longer than until the notification or one of its secrets is changed.
func (w *worker) backOff(ctx context.Context, pause time.Duration) {
	timer := time.NewTimer(pause)
	defer timer.Stop()

	old := w.route
	for {
		store := w.host.Store()
		changed := store.WatchDefinitions()
		_ = w.refresh() // step reports the error
		if w.route != old {
			w.attempts = min(w.attempts, 1) // the new route starts with a short backoff
			return
		}

		select {
		case <-changed:
			if sleep.For(ctx, readPause) {
				continue
			}
		case <-ctx.Done():
		case <-timer.C:
		case <-w.retry:
		}
		return
	}
}
