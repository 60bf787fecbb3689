package dispatch

// A release that went through a relay is resent directly if the target does not report its start.
// That must happen soon if the relay has failed. It must not happen if the whole fleet is slow,
// because a call for each host would slow it further. The other targets show which case it is: a
// release is overdue only if it has taken several times as long as theirs.

import "time"

const (
	// overdueFactor is that multiple. A wave of releases is twice as large as the one before it, so
	// it can take twice as long.
	overdueFactor = 3

	// maxReleaseWait limits the wait, since a hostile relay can raise the average. It leaves most of
	// the shortest start deadline, 30 seconds, for the direct release.
	maxReleaseWait = 10 * time.Second

	// releaseRecheck is the interval at which a release that is slow, but not overdue, is checked.
	releaseRecheck = time.Second
)

// noteRelease records that a target's release is being sent down the tree.
func (fan *fanout) noteRelease(index uint32) {
	fan.mu.Lock()
	defer fan.mu.Unlock()
	fan.items[index].releasedAt = time.Now()
}

// forgetRelease keeps a release that is sent directly out of the average. Otherwise a relay that
// drops releases would earn more time with each one.
func (fan *fanout) forgetRelease(index uint32) {
	fan.mu.Lock()
	defer fan.mu.Unlock()
	if target := fan.items[index]; target != nil {
		target.releasedAt = time.Time{}
	}
}

// noteStartLocked adds a target's first sign of having started to the moving average.
func (fan *fanout) noteStartLocked(target *relayedTarget) {
	if target.releasedAt.IsZero() || target.hasStarted() {
		return
	}
	took := min(time.Since(target.releasedAt), maxReleaseWait)
	fan.startDelay = (3*fan.startDelay + took) / 4
}

// releaseOverdue reports whether a target's relayed release should be resent directly.
func (fan *fanout) releaseOverdue(index uint32) bool {
	fan.mu.Lock()
	defer fan.mu.Unlock()

	target := fan.items[index]
	waited := time.Since(target.releasedAt)
	switch {
	case target.releasedAt.IsZero():
		return true // it has been resent before
	case waited >= maxReleaseWait:
		return true
	case target.hasStarted():
		return false // its report is waiting for the log
	case target.via == noRelay:
		return true
	}
	return waited >= overdueFactor*fan.startDelay
}

// hasStarted reports whether the leader knows that the target no longer needs a release.
func (target *relayedTarget) hasStarted() bool { return target.commandRunning || target.resultArrived }
