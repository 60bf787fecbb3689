package notifier

// A mail server can accept some recipients and ask to try others later, for example to greylist
// them. The worker then continues with the next message, so that one mailbox delays no other, and
// sends the mail again to those recipients.
//
// Deferred mails are only in memory. So the committed position stays before the oldest, and a new
// leader repeats it to everyone.

import (
	"context"
	"slices"
	"time"

	"fleet/node/feature/sinks"
	"fleet/node/fleet"
)

const (
	// deferralWait outlasts greylisting. With digestGap, it also bounds the number of deferred mails.
	deferralWait = time.Hour

	minDeferralPause = 30 * time.Second
)

// deferredMail is a digest that some recipients have yet to accept.
type deferredMail struct {
	message     *sinks.Message
	first, last uint64 // its lines of the audit trail

	since, due time.Time // of the first attempt, and the next
	attempts   int
	err        error // of the last attempt
}

// noteRefusals handles the recipients that were refused when a mail was accepted for others. It drops
// the mail for those that are refused permanently, and defers it for the rest.
func (w *worker) noteRefusals(d *deferredMail) {
	temporary, permanent := d.message.Refused.Split()
	if len(permanent) > 0 {
		w.recordDeferral(d, permanent.Err(), messageDropped)
	}
	if len(temporary) > 0 {
		d.message.Only = temporary.Recipients()
		w.postpone(d, temporary.Err())
	}
}

// postpone schedules another attempt after one that failed with err, or gives up.
func (w *worker) postpone(d *deferredMail, err error) {
	d.attempts++
	d.err = err
	age := time.Since(d.since)
	if age >= deferralWait {
		w.recordDeferral(d, err, messageDropped)
		return
	}

	d.due = time.Now().Add(min(max(age, minDeferralPause), maxBackoff))
	w.deferred = append(w.deferred, d)
	slices.SortFunc(w.deferred, func(a, b *deferredMail) int { return a.since.Compare(b.since) })
}

// retryDeferred makes one attempt if a deferred mail is due, unless the sink is failing altogether.
func (w *worker) retryDeferred(ctx context.Context) {
	i := slices.IndexFunc(w.deferred, func(d *deferredMail) bool { return !time.Now().Before(d.due) })
	if i < 0 || w.attempts > 0 {
		return
	}
	d := w.deferred[i]
	w.deferred = slices.Delete(w.deferred, i, i+1)

	if err := w.route.sink.Send(ctx, d.message); err != nil {
		w.postpone(d, err)
		return
	}
	if len(d.message.Refused) == 0 {
		w.recordDeferral(d, d.err, messageDelayed)
	}
	w.noteRefusals(d)
}

// recordDeferral adds the outcome for some recipients of a mail to the history.
func (w *worker) recordDeferral(d *deferredMail, err error, dropped bool) {
	w.since, w.attempts = d.since, d.attempts
	w.recordFailure(errorText(err), dropped, d.first, d.last)
}

// durableProgress returns the progress to commit. While a mail is deferred, the notification is
// failing, and has not passed that mail's lines.
func (w *worker) durableProgress() fleet.Delivery {
	p := w.progress
	if len(w.deferred) == 0 {
		return p
	}

	oldest := w.deferred[0]
	p.Seq = min(p.Seq, oldest.first-1)
	if p.Error == "" {
		p.Error = errorText(oldest.err)
		p.FailingSince = w.host.Stamp().Add(-time.Since(oldest.since)).UnixNano()
	}
	return p
}
