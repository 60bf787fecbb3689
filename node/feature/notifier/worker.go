package notifier

import (
	"cmp"
	"context"
	"encoding/json"
	"slices"
	"time"

	"fleet/node/feature/sinks"
	"fleet/node/fleet"
	"fleet/node/lib/sleep"
	"fleet/node/protocol/auditformat"
	"fleet/raftfsm/entry"
)

const (
	attemptTime = 15 * time.Minute // sinks have shorter limits; an upload can be large
	readPause   = 100 * time.Millisecond

	// The first retry is immediate. Then the pause doubles.
	minBackoff = 100 * time.Millisecond
	maxBackoff = 5 * time.Minute

	// A digest is sent after digestQuiet without a new event, or after digestWait at the latest.
	// digestGap is the minimum interval between digests, and objectGap between event objects in a
	// bucket.
	digestQuiet = 5 * time.Second
	digestWait  = 30 * time.Second
	digestGap   = 30 * time.Second
	objectGap   = 5 * time.Second

	maxRejections = 8                // rejections or read failures before a message is dropped
	rejectionWait = 10 * time.Minute // a receiver that is being deployed can reject valid messages
	gapWait       = 10 * time.Minute // for other voters to supply missing lines
	sourceWait    = time.Hour        // for a host that has output or a recording
	failingAfter  = 5 * time.Second  // shorter failures are not recorded

	commitEvery     = time.Second
	idleCommitEvery = time.Hour // commit interval while there is nothing to send
)

// worker delivers one notification. It runs on the leader, and follows the audit trail: it turns new
// lines into queued items, and sends those in order to a sink, such as a webhook or a mail server.
// Some sinks get a digest, which is one message for many events.
//
// The worker's position in the trail is committed to the Raft log from time to time. A new leader
// resumes there, so a message can be sent twice. A message that fails is retried, and blocks those
// after it. It is dropped only if the sink keeps rejecting it, or its content cannot be read.
type worker struct {
	*Notifier
	retry chan struct{} // ends a backoff early

	route    *route // the sink, filter and owner; nil while they cannot be resolved
	queue    queue
	handled  map[itemID]bool // items after the position that need not be sent again
	due      time.Time       // when the next digest or object is sent
	nextBeat time.Time
	deferred []*deferredMail // oldest first

	lastRoute *route // the most recent route that could be resolved, for a last message

	progress    fleet.Delivery // the position (Seq), counters and failures
	committed   fleet.Delivery // progress as of committedAt
	committedAt time.Time
	edited      bool // the notification changed since the last commit

	// These describe the failures of the next message.
	attempts, rejections int
	since                time.Time // when the first attempt failed
	sendBegan            time.Time // in the current step; zero until it sends

	rejecting time.Time // since when the sink has rejected every message
}

func newWorker(n *Notifier, d *fleet.Delivery) *worker {
	return &worker{
		Notifier:    n,
		retry:       make(chan struct{}, 1),
		queue:       queue{end: d.Seq},
		handled:     map[itemID]bool{},
		progress:    *d,
		committed:   *d,
		committedAt: time.Now(),
	}
}

func (w *worker) retryNow() {
	select {
	case w.retry <- struct{}{}:
	default:
	}
}

func (w *worker) run(ctx context.Context) {
	defer func() { w.route.close() }() // whichever route is current by then
	for ctx.Err() == nil {
		// Watch before reading, so that a line that is added during the step is not missed.
		store := w.host.Store()
		grown := store.WatchAudit()
		idle, err := w.step(ctx)
		if ctx.Err() != nil {
			return
		}

		var pause time.Duration
		if err != nil {
			pause = w.handleFailure(err)
			w.sendLastMessageIfDue(ctx)
		}
		untilCommit := w.commit(ctx)
		if w.hasHeartbeat() {
			pause = min(pause, heartbeatEvery)
		}

		switch {
		case pause > 0:
			w.backOff(ctx, pause)
		case idle:
			w.awaitWork(ctx, grown, store.Abandoned(), untilCommit)
		}
	}
}

// awaitWork waits until one of the channels is closed, or the next commit, heartbeat, inventory
// upload or deferred mail is due.
func (w *worker) awaitWork(ctx context.Context, trailGrown, storeAbandoned <-chan struct{}, untilCommit time.Duration) {
	wakeIn := untilCommit
	if w.hasHeartbeat() {
		wakeIn = min(wakeIn, time.Until(w.nextBeat))
	}
	if w.syncsInventory() {
		wakeIn = min(wakeIn, time.Until(w.route.inventoryDue))
	}
	for _, d := range w.deferred {
		wakeIn = min(wakeIn, time.Until(d.due))
	}

	timer := time.NewTimer(wakeIn)
	select {
	case <-ctx.Done():
	case <-trailGrown:
	case <-storeAbandoned:
	case <-timer.C:
	}
	timer.Stop()
	sleep.For(ctx, readPause)
}

// refresh updates the route after a change to the notification, its secrets or its owner's
// permissions, and resets the queue if any of them changed.
func (w *worker) refresh() error {
	old := w.route
	oldPermissions := ""
	if old != nil {
		oldPermissions = permissionsOf(old.owner)
	}

	// resolve returns old itself if it is still valid. On an error it returns nil, so the old route
	// is closed and nothing more is sent over it.
	r, err := w.resolve(w.host.Store().Snapshot(), w.progress.Name, old)
	if r != old {
		old.close()
		w.route = r
		w.edited = w.edited || old != nil
		w.rejections = 0
	}
	w.lastRoute = cmp.Or(r, w.lastRoute)

	// The queued and deferred events were selected with the old filter and permissions.
	permissionsChanged := r == old && r != nil && permissionsOf(r.owner) != oldPermissions
	if r != old || permissionsChanged {
		w.progress.Seq = w.durableProgress().Seq
		w.deferred = nil
		w.queue = queue{end: w.progress.Seq}
	}
	return err
}

// permissionsOf encodes an operator's permissions, so that they can be compared.
func permissionsOf(o *fleet.Operator) string {
	text, _ := json.Marshal([]any{o.May, o.Held}) // only strings
	return string(text)
}

// step makes at most one attempt, and reports whether there was nothing to send.
func (w *worker) step(ctx context.Context) (idle bool, err error) {
	w.sendBegan = time.Time{}
	if err := w.refresh(); err != nil {
		return false, err
	}
	w.retryDeferred(ctx)

	// A digest takes every event so far. Other sinks finish the queue before more lines are read.
	if len(w.queue.items) == 0 || w.route.batchesEvents() {
		err := w.fillQueue(ctx)
		w.advancePosition() // even after an error, since earlier lines may have had nothing to send
		if err != nil {
			return false, err
		}
	}
	if len(w.queue.items) == 0 {
		return w.stepWithEmptyQueue(ctx)
	}

	if err := w.awaitBatch(ctx); err != nil {
		return false, err
	}
	if len(w.queue.items) == 0 {
		return false, nil // the route or the permissions changed during the wait
	}

	items := slices.Clone(w.next())
	w.sendBegan = time.Now()
	sent, err := w.send(ctx, items)
	if err != nil {
		return false, err
	}
	w.noteDelivery(items, sent)
	return false, nil
}

// stepWithEmptyQueue is step when no event is waiting. It sends what is due by the clock instead.
func (w *worker) stepWithEmptyQueue(ctx context.Context) (idle bool, err error) {
	if err := w.sendHeartbeatIfDue(ctx); err != nil {
		return false, err
	}
	if w.isInventoryDue() {
		return false, w.stepInventory(ctx)
	}
	w.noteRecovery(w.progress.Seq)
	return true, nil
}

// advancePosition moves the position in the audit trail past the lines that have no queued item.
func (w *worker) advancePosition() { w.remove(nil) }

// noteDelivery records a successful attempt, and schedules the next batch.
func (w *worker) noteDelivery(items []item, sent *sinks.Message) {
	first, last := items[0].Record.Seq, items[len(items)-1].Record.Seq
	w.noteRecovery(last)
	w.rejecting = time.Time{}
	w.progress.Sent += uint64(len(items) + w.queue.omitted)
	w.progress.LastSent = w.host.Stamp().UnixNano()
	w.noteRefusals(&deferredMail{message: sent, first: first, last: last, since: time.Now()})
	w.remove(items)

	switch {
	case w.route.batchesEvents():
		w.due = time.Now().Add(digestGap)
	case w.route.uploader != nil && !items[0].upload && len(items) < sinks.MaxBatch:
		// The events went to a bucket as one object. It was not full, so let more accumulate.
		w.due = time.Now().Add(objectGap)
	}
}

// awaitBatch waits for more events, for sinks that batch them.
func (w *worker) awaitBatch(ctx context.Context) error {
	began := time.Now()
	previousSize := 0

	// Retries and uploads do not wait.
	for w.attempts == 0 && len(w.queue.items) > 0 && !w.next()[0].upload {
		pause := time.Until(w.due)
		growing := w.queue.size() != previousSize
		if w.route.batchesEvents() && growing && time.Since(began) < digestWait {
			pause = max(pause, digestQuiet)
		}
		previousSize = w.queue.size()
		if pause <= 0 {
			break
		}

		// Commit before pausing, so that a new leader does not resend the last message.
		if w.progress.Sent != w.committed.Sent {
			w.committedAt = time.Time{} // makes the commit due
			w.commit(ctx)
		}
		if !sleep.For(ctx, pause) {
			return context.Cause(ctx)
		}

		if err := w.refresh(); err != nil {
			return err
		}
		if err := w.fillQueue(ctx); err != nil {
			return err
		}
	}
	return nil
}

// commitInterval returns how long after the last commit the current progress is due. The more a new
// leader or an operator would miss, the shorter it is. needed is false if there is nothing to commit.
func (w *worker) commitInterval() (interval time.Duration, needed bool) {
	current, old := w.durableProgress(), w.committed
	startedOrStoppedFailing := (current.Error == "") != (old.Error == "")
	movedFar := current.Seq >= old.Seq+auditformat.SegmentLines

	switch {
	case startedOrStoppedFailing:
		return 0, true
	case current.Sent != old.Sent, current.LastSent != old.LastSent, !slices.Equal(current.Failures, old.Failures), movedFar:
		return commitEvery, true
	case current.Error != old.Error: // it is still failing, with another message
		return time.Minute, true
	case current.Seq == old.Seq:
		return 0, false
	case w.edited: // a new leader must not apply the new filter to old lines
		return commitEvery, true
	default: // the position has only moved past lines with nothing to send
		return idleCommitEvery, true
	}
}

// commit writes the delivery progress to the Raft log if that is due. It returns how long to wait
// before the next call.
func (w *worker) commit(ctx context.Context) time.Duration {
	every, needed := w.commitInterval()
	if !needed {
		return idleCommitEvery
	}
	if wait := every - time.Since(w.committedAt); wait > 0 {
		return wait
	}

	current := w.durableProgress()
	a, err := w.host.Propose(ctx, &entry.Delivered{Stamp: w.host.Stamp().UnixNano(), Delivery: current})
	if err = cmp.Or(err, a.Err); err != nil {
		w.log.Debug("failed to commit a notification's progress", "name", current.Name, "err", err)
		return commitEvery
	}

	w.committed = current
	w.committedAt = time.Now()
	w.edited = false
	return idleCommitEvery
}
