package notifier

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"

	"fleet/node/feature/events"
	"fleet/node/feature/sinks"
	"fleet/node/fleet"
)

// queue holds what a worker has read from the audit trail, and not yet delivered. The trail's lines
// are numbered, and each yields any number of items: events or uploads. The worker's position
// (progress.Seq) is the last line with nothing left to deliver.
//
// Mail and chat sinks get a digest: one message with the whole queue.
type queue struct {
	items []item
	end   uint64 // the last line that was read

	// Once a digest message is full, further events are counted here instead of queued. The first
	// failure of each kind is still queued.
	omitted, omittedFailures int
	kinds                    map[string]bool // the kinds of failures that are queued
}

const maxKinds = 100

// add queues an item. If the queue is for a digest and is full, it may only count the item.
func (q *queue) add(it item, digest bool) {
	if !digest {
		q.items = append(q.items, it)
		return
	}

	firstOfKind := q.recordFailureKind(it)
	if firstOfKind || len(q.items) < sinks.MaxBatch {
		q.items = append(q.items, it)
		return
	}

	q.omitted++
	if it.Failure() {
		q.omittedFailures++
	}
}

// recordFailureKind adds the kind of a failure to q.kinds, and reports whether it is new there. It
// returns false for other events, and once there are maxKinds.
func (q *queue) recordFailureKind(it item) (isNew bool) {
	if !it.Failure() || len(q.kinds) >= maxKinds {
		return false
	}
	if q.kinds == nil {
		q.kinds = map[string]bool{}
	}

	kind := sinks.KindName(&it.Event.Event)
	isNew = !q.kinds[kind]
	q.kinds[kind] = true
	return isNew
}

func (q *queue) size() int { return len(q.items) + q.omitted }

// gap is the error for lines that this voter does not have, or cannot confirm.
type gap struct{ first, last uint64 }

func (g *gap) Error() string {
	return fmt.Sprintf("lines %d to %d of the audit trail are missing or damaged on the leader", g.first, g.last)
}

var errStop = errors.New("stop reading")

// fillQueue reads up to the end of the trail, or until the queue is full. It stops before missing
// lines, and reports them once nothing else is waiting.
func (w *worker) fillQueue(ctx context.Context) error {
	q := &w.queue
	r := w.route
	head := r.store.Audit().Seq
	visibleEvents := w.cfg.Visible(r.store, r.owner)
	isHidden := w.hiddenUploadTest()

	// ReadConfirmed skips the lines that this voter lacks. resumeAt is where the trail continues
	// after the read, so any lines between q.end and resumeAt are missing.
	resumeAt := head + 1
	err := w.host.Trail().ReadConfirmed(ctx, q.end+1, head, r.store.Audit(), func(seq uint64, line []byte) error {
		afterGap := seq > q.end+1
		full := len(q.items) >= sinks.MaxBatch && !r.batchesEvents() // a digest counts the excess instead
		if afterGap || full {
			resumeAt = seq
			return errStop
		}

		all, err := visibleEvents(line)
		if err != nil { // treat a corrupt line as missing
			resumeAt = seq + 1
			return errStop
		}
		for _, it := range r.items(all) {
			// Hidden output is left out like a hidden event. If its command asks for the upload, it fails instead.
			leftOut := isHidden(it) && !it.requested
			if !leftOut && !w.handled[it.id()] {
				q.add(it, r.batchesEvents())
			}
		}
		q.end = seq
		return nil
	})
	if err != nil && !errors.Is(err, errStop) {
		return err
	}

	if len(q.items) == 0 && resumeAt > q.end+1 {
		return &gap{first: q.end + 1, last: resumeAt - 1}
	}
	return nil
}

// next returns the items of the next attempt: events for one message, or uploads.
func (w *worker) next() []item {
	items := w.queue.items
	if w.route.batchesEvents() {
		return items // a digest has the whole queue
	}
	if w.route.config.Webhook != nil {
		return firstItems(items, 1) // a webhook gets one event in each request
	}

	// Uploads go first, so that an event never points to missing output.
	if uploads := w.nextUploads(); len(uploads) > 0 {
		return uploads
	}
	return firstItems(items, sinks.MaxBatch)
}

func firstItems(items []item, limit int) []item { return items[:min(len(items), limit)] }

const parallelUploads = 8

// nextUploads returns the queued uploads for the next attempt, if the sink is a bucket.
func (w *worker) nextUploads() (uploads []item) {
	if w.route.uploader == nil {
		return nil
	}

	limit := parallelUploads
	if w.attempts > 0 {
		limit = 1 // retry one upload at a time, so that only the failing one is dropped
	}
	for _, it := range w.queue.items {
		if it.upload && len(uploads) < limit {
			uploads = append(uploads, it)
		}
	}
	return uploads
}

// send makes one attempt, and returns the message, which is empty for uploads. A mail can succeed
// although some recipients were refused.
func (w *worker) send(ctx context.Context, items []item) (*sinks.Message, error) {
	ctx, cancel := context.WithTimeout(ctx, attemptTime)
	defer cancel()

	if items[0].upload { // next never mixes uploads and events
		return &sinks.Message{}, w.uploadAll(ctx, items)
	}

	m := &sinks.Message{Omitted: w.queue.omitted, OmittedFailures: w.queue.omittedFailures}
	for _, it := range items {
		m.Events = append(m.Events, it.Event.Event)
	}
	w.addReports(ctx, m.Events)
	return m, w.route.sink.Send(ctx, m)
}

// hiddenUploadTest returns a test for the uploads of output that the owner may not read.
func (w *worker) hiddenUploadTest() func(item) bool {
	readsOutput := w.cfg.ReadsOutput(w.route.store, w.route.owner)
	return func(it item) bool {
		if !it.upload || it.Record.Action != fleet.ActionHostResult {
			return false
		}
		c := w.route.store.Command(fleet.CommandID(it.Record.Target))
		return c != nil && !readsOutput(c, it.Host) // the uploader rejects a pruned command
	}
}

// uploadAll uploads session recordings and command output in parallel, and returns the first error.
func (w *worker) uploadAll(ctx context.Context, items []item) error {
	errs := make([]error, len(items))
	var wg sync.WaitGroup
	isHidden := w.hiddenUploadTest()
	for i, it := range items {
		if isHidden(it) {
			err := fmt.Errorf("its owner %s may not read the output of command %s on %s", w.route.owner.Name, it.Record.Target, it.Host)
			errs[i] = &sinks.Error{Err: err, Rejected: true}
			continue
		}
		wg.Go(func() {
			if it.Record.Action == fleet.ActionEndSession {
				errs[i] = w.route.uploader.Recording(ctx, it.Record)
			} else {
				errs[i] = w.route.uploader.Output(ctx, fleet.CommandID(it.Record.Target), it.Host, it.prefix)
			}
		})
	}
	wg.Wait()
	return cmp.Or(errs...)
}

// addReports attaches the text of a patch run's report to events. Webhooks get it with patch
// report events; mail also gets it with the event for the end of a patch run.
func (w *worker) addReports(ctx context.Context, all []fleet.Event) {
	for i := range all {
		e := &all[i]
		run := events.PatchRunOf(w.route.store.View, e)
		forWebhook := w.route.config.Webhook != nil && e.DetailType == events.TypePatchReport
		wanted := w.route.config.Mail != nil || forWebhook
		if run == "" || !wanted {
			continue
		}

		text, err := w.cfg.PatchReport(ctx, w.route.owner, run)
		if err != nil { // send the event without the report rather than delay it
			text = fmt.Sprintf("The report cannot be read: %s. See: fleet patch report %s\n", errorText(err), run)
		}
		e.Detail = maps.Clone(e.Detail)
		e.Detail[fleet.EventReport] = text
	}
}

// remove takes delivered or dropped items from the queue, and moves the position up to the
// first one that is left.
func (w *worker) remove(items []item) {
	q := &w.queue

	// The position cannot pass a line until all its items are done. If such a line is read again,
	// w.handled keeps fillQueue from queuing the finished items a second time.
	for _, it := range items {
		w.handled[it.id()] = true
	}
	q.items = slices.DeleteFunc(q.items, func(it item) bool { return w.handled[it.id()] })

	if len(q.items) > 0 {
		w.progress.Seq = q.items[0].Record.Seq - 1
		return
	}
	w.progress.Seq = q.end
	*q = queue{end: q.end}
	clear(w.handled)
}
