package relay

// A command spreads down a tree of hosts. Each parent sends its children an order, which lists the
// targets in that child's subtree. This file has the deadlines after which a parent gives up on a
// child, and hands those targets to another host. A child must:
//
//   - accept the order, within a timeout that adapts to how fast others did (Pace);
//   - keep sending messages, if only heartbeats;
//   - keep reaching further targets, until all of them have reported.

import (
	"cmp"
	"sync"
	"time"
)

const (
	// Beat is the interval between a child's heartbeats.
	Beat = time.Second

	// leafBeat replaces Beat for a child without children, once it has reported. No other host depends
	// on it, and under rate control, thousands of them wait for hours. A parent of release 0.4.0 drops
	// such a child, which then talks to the leader directly.
	leafBeat = 30 * time.Second

	missedBeats = 3 // missed heartbeats before a child is dropped

	// The bounds of the timeout for accepting an order.
	minAccept = 300 * time.Millisecond
	maxAccept = 5 * time.Second

	// Crowd is the number of targets above which a command's hosts slow each other down wherever
	// they share hardware. Replacing a child adds to that load, so children get crowdSlack more time.
	Crowd      = 512
	crowdSlack = 4 * time.Second

	// reportSlack is added to the timeout for a target's first report. It covers the host's
	// journal write and receiptDelay.
	reportSlack = 500 * time.Millisecond
)

// Pace estimates how long children take to accept an order. The timeout is three times the
// estimate plus a margin. A timeout doubles the estimate, but only once for concurrent waits,
// because an overloaded host is slow with all of its children. Pace is safe for concurrent
// use; the zero value starts at 300 ms.
type Pace struct {
	mu       sync.Mutex // guards the fields below
	estimate time.Duration
	doubled  time.Time // when the estimate was last doubled
}

const (
	firstEstimate = 300 * time.Millisecond
	acceptMargin  = 100 * time.Millisecond
)

// Accept returns how long to wait for a child to accept.
func (p *Pace) Accept() time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()
	timeout := 3*p.getLocked() + acceptMargin
	return min(max(timeout, minAccept), maxAccept)
}

// Observe records how long a child took to accept.
func (p *Pace) Observe(took time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	movingAverage := (7*p.getLocked() + took) / 8
	p.estimate = max(movingAverage, time.Millisecond)
}

// Missed records a timeout of a wait that started at since.
func (p *Pace) Missed(since, now time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if since.Before(p.doubled) {
		return
	}
	p.estimate = min(2*p.getLocked(), maxAccept)
	p.doubled = now
}

func (p *Pace) getLocked() time.Duration { return cmp.Or(p.estimate, firstEstimate) }

// ProgressTimeout returns how long a child that accepted may go without reporting a new target. It
// allows time for the child's own children to time out.
func ProgressTimeout(accept time.Duration) time.Duration { return 2*accept + reportSlack }

// maxProgressTimeouts limits the total time for a child to report all of its targets, as a
// multiple of ProgressTimeout. Otherwise a child could trickle deliveries until the last targets
// miss their deadline.
const maxProgressTimeouts = 3

// beatInterval returns the time between the heartbeats of a child. Its subtree has the given number
// of targets, of which missing have not reported yet.
func beatInterval(targets, missing int) time.Duration {
	if targets == 1 && missing == 0 {
		return leafBeat
	}
	return Beat
}

// watch tracks the deadlines of one child. It does no I/O and reads no clock.
type watch struct {
	accept   time.Duration // timeout for accepting the order
	slack    time.Duration // added to the heartbeat timeout
	opened   time.Time
	accepted time.Time // zero until the child accepts
	message  time.Time // time of the last message
	progress time.Time // when a new target was last reported
	targets  int       // in the child's subtree, including itself
	missing  int       // targets not yet reported
}

// recordMessage records a message from the child, in which fresh targets were reported for the first time.
func (w *watch) recordMessage(now time.Time, fresh int) {
	if w.accepted.IsZero() {
		w.accepted = now
		w.progress = now
	}
	w.message = now
	if fresh > 0 {
		w.progress = now
		w.missing -= fresh
	}
}

// excuse postpones the deadlines of a child that has accepted, for a time in which the parent was
// too busy to listen to it.
func (w *watch) excuse(busy time.Duration) {
	w.accepted = w.accepted.Add(busy)
	w.message = w.message.Add(busy)
	w.progress = w.progress.Add(busy)
}

// nextDeadline returns the child's next deadline and the failure reason if it is missed.
func (w *watch) nextDeadline() (time.Time, string) {
	if w.accepted.IsZero() {
		return w.opened.Add(w.accept), "did not accept the command in time"
	}

	heartbeatBy := w.heartbeatDeadline()
	progressBy := w.progressDeadline()
	if w.missing > 0 && progressBy.Before(heartbeatBy) {
		return progressBy, "did not reach its remaining targets in time"
	}
	return heartbeatBy, "stopped responding"
}

// heartbeatDeadline returns the time by which the child must send another message of any kind.
func (w *watch) heartbeatDeadline() time.Time {
	const margin = Beat / 2 // for the last heartbeat to arrive
	interval := beatInterval(w.targets, w.missing)
	return w.message.Add(missedBeats*interval + margin + w.slack)
}

// progressDeadline returns the time by which the child must report another target.
func (w *watch) progressDeadline() time.Time {
	timeout := ProgressTimeout(w.accept)
	nextTargetBy := w.progress.Add(timeout)
	allTargetsBy := w.accepted.Add(maxProgressTimeouts * timeout)
	if allTargetsBy.Before(nextTargetBy) {
		return allTargetsBy
	}
	return nextTargetBy
}
