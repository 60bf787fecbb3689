package quorum

// Raft has three stores: the log, the term and vote, and the snapshots. Their wrappers (logStore,
// stableStore and snapshotStore) run operations through the guard in this file. Without that, a voter
// would continue on a bad disk: bbolt's next commit reports success after a failed fsync, and a leader
// whose disk hangs keeps leading, because heartbeats need no disk.

import (
	"errors"
	"fmt"
	"runtime"
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// guard monitors a Quorum's stores, and stops the Quorum on the first failure or timeout.
type guard struct {
	limit time.Duration // timeout per operation; 0 means none

	mu        sync.Mutex  // guards the fields below
	onFailure func(error) // nil until Raft has started
	failed    error       // the first failure
}

// errFailed is returned for every operation after a failure, because the disk cannot be
// trusted after a failed write.
var errFailed = errors.New("the store is disabled after an earlier failure")

// errCorrupt is wrapped by every error about corrupt stored data.
var errCorrupt = errors.New("the data failed its integrity check")

// setFailureHandler sets the callback for the first failure, and calls it now if one has already occurred.
// Without a handler, errors are only returned, for the code that opens the stores to report.
func (g *guard) setFailureHandler(onFailure func(error)) {
	g.mu.Lock()
	g.onFailure = onFailure
	failed := g.failed
	g.mu.Unlock()
	if failed != nil {
		onFailure(failed)
	}
}

func (g *guard) hasFailureHandler() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.onFailure != nil
}

func (g *guard) fail(err error) {
	g.mu.Lock()
	first := g.failed == nil
	onFailure := g.onFailure
	if first {
		g.failed = err
	}
	g.mu.Unlock()

	if first && onFailure != nil {
		onFailure(err)
	}
}

// do runs one operation of a store. If it fails or times out, all later operations fail too.
func (g *guard) do(what string, op func() error) error {
	g.mu.Lock()
	failed := g.failed
	g.mu.Unlock()
	if failed != nil {
		return fmt.Errorf("%s: %w", what, errFailed)
	}

	if g.limit > 0 {
		stopWatchdog := g.startWatchdog(what)
		defer stopWatchdog()
	}
	err := op()
	if err == nil || isNotFound(err) {
		return err
	}

	err = fmt.Errorf("%s: %w", what, err)
	g.fail(err)
	return err
}

// limitSteps is the number of timer ticks into which an operation's timeout is divided.
const limitSteps = 10

// startWatchdog fails the guard unless the returned function is called within the timeout. A pause of
// the process or machine counts as a single tick, however long, so it is not mistaken for a
// hung disk.
func (g *guard) startWatchdog(what string) (stop func()) {
	w := &watchdog{guard: g, what: what, ticksLeft: limitSteps}

	// Hold the lock, so that the first tick cannot run before the timer is assigned.
	w.mu.Lock()
	defer w.mu.Unlock()
	w.timer = time.AfterFunc(g.limit/limitSteps, w.tick)
	return w.stop
}

// watchdog counts down the timeout of one operation.
type watchdog struct {
	guard *guard
	what  string

	mu        sync.Mutex // guards the fields below
	timer     *time.Timer
	ticksLeft int
	stopped   bool
}

func (w *watchdog) tick() {
	if expired := w.countDown(); expired {
		w.guard.fail(fmt.Errorf("%s: the disk has not responded for %s", w.what, w.guard.limit))
	}
}

// countDown uses up one tick, and schedules the next if any are left.
func (w *watchdog) countDown() (expired bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.stopped {
		return false
	}

	w.ticksLeft--
	if w.ticksLeft > 0 {
		w.timer.Reset(w.guard.limit / limitSteps)
	}
	return w.ticksLeft == 0
}

func (w *watchdog) stop() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.stopped = true
	w.timer.Stop()
}

// mustDo is like do, for operations whose failure would make Raft panic. It exits the calling
// goroutine instead, so that the process can shut down cleanly.
func (g *guard) mustDo(what string, op func() error) error {
	err := g.do(what, op)
	if err != nil && !isNotFound(err) && g.hasFailureHandler() {
		runtime.Goexit()
	}
	return err
}

// isNotFound reports whether err means a missing log entry or key, which is not a store
// failure. Raft also detects the latter by its text.
func isNotFound(err error) bool {
	return errors.Is(err, raft.ErrLogNotFound) || err.Error() == "not found"
}
