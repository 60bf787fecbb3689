package runcmd

import (
	"slices"
	"time"

	"fleet/node/command/journal"
	"fleet/node/fleet"
	"fleet/node/trust/ticket"
)

const (
	// MaxRelayedDetail is the maximum size in bytes of result details sent through relays. Larger
	// results, and those that reference blobs, go directly to a voter.
	MaxRelayedDetail = 8 << 10

	// relayAckTimeout is how long a host waits for a relayed result to be acknowledged before
	// sending it directly to a voter.
	relayAckTimeout = 2 * time.Second

	// For a large command the timeout is relayAckPerTarget per target, up to maxRelayAckTimeout,
	// because thousands of resent results would slow a busy leader further.
	relayAckPerTarget  = 5 * time.Millisecond
	maxRelayAckTimeout = 10 * time.Second
)

// ResultWatcher waits for the result of one command, to send it up through relays.
type ResultWatcher struct {
	r      *Runner
	key    journal.Key
	result chan Answer // buffered for the single result
}

// acked is an acknowledgement, verified by the caller, that a result is committed.
type acked struct {
	key    journal.Key
	result ticket.ResultID
	index  uint64
}

// WatchResult subscribes to the result of a command, which need not have been delivered yet.
// The caller must call Close.
func (r *Runner) WatchResult(command fleet.CommandID, attempt uint32) *ResultWatcher {
	c := &ResultWatcher{r: r, key: journal.Key{Command: command, Attempt: attempt}, result: make(chan Answer, 1)}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.watchers == nil {
		r.watchers = map[journal.Key][]*ResultWatcher{}
	}
	r.watchers[c.key] = append(r.watchers[c.key], c)
	return c
}

// Result yields the result when the command finishes, if it can be relayed.
func (w *ResultWatcher) Result() <-chan Answer { return w.result }

// Acknowledged records that a result was committed at index.
func (w *ResultWatcher) Acknowledged(result ticket.ResultID, index uint64) {
	w.r.mu.Lock()
	w.r.acked = append(w.r.acked, acked{w.key, result, index})
	w.r.mu.Unlock()
	signal(w.r.wakeReporter)
}

// Close ends the subscription.
func (w *ResultWatcher) Close() {
	w.r.mu.Lock()
	defer w.r.mu.Unlock()
	left := slices.DeleteFunc(w.r.watchers[w.key], func(other *ResultWatcher) bool { return other == w })
	w.r.watchers[w.key] = left
	if len(left) == 0 {
		delete(w.r.watchers, w.key)
	}
}

// notifyWatchers passes a new result to its watchers and returns how long the reporter should
// wait before sending it directly.
func (r *Runner) notifyWatchers(k journal.Key) time.Duration {
	r.mu.Lock()
	waiting := slices.Clone(r.watchers[k])
	r.mu.Unlock()
	if len(waiting) == 0 {
		return 0
	}

	e, ok := r.cfg.Journal.Lookup(k)
	if !ok || !relayable(&e) {
		return 0
	}

	for _, c := range waiting {
		select {
		case c.result <- Answer{State: Done, Result: e.Finished.Result, Detail: e.Finished.Detail}:
		default: // already delivered
		}
	}

	if t, err := ticket.ParseUnverified(e.Ticket); err == nil {
		return min(max(time.Duration(t.Targets)*relayAckPerTarget, relayAckTimeout), maxRelayAckTimeout)
	}
	return relayAckTimeout
}

// relayable reports whether an entry has a result that may be sent through relays.
func relayable(e *journal.Entry) bool {
	if e.Finished == nil {
		return false
	}
	if endedSession(e) {
		return false // only a direct report is followed by killIfRevoked
	}
	return len(e.Finished.Blobs) == 0 && len(e.Finished.Detail) <= MaxRelayedDetail
}

// takeAcked applies the acknowledgements received through relays, except for results that the
// reporter is sending or has sent directly.
func (r *Runner) takeAcked(waiting map[journal.Key]*pending) {
	r.mu.Lock()
	all := r.acked
	r.acked = nil
	r.mu.Unlock()

	for _, a := range all {
		p := waiting[a.key]
		if p == nil || p.busy || a.index == 0 {
			continue
		}
		e, ok := r.cfg.Journal.Lookup(a.key)
		if !ok || e.Finished == nil || ticket.ResultIDOf(e.Finished.Result) != a.result {
			continue
		}
		r.handleAnswer(waiting, reportAnswer{key: a.key, index: a.index})
	}
}
