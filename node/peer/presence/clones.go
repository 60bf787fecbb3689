package presence

import (
	"slices"
	"time"

	"fleet/node/fleet"
)

// Two hosts with copies of one data directory appear to be the same node. To detect this, each
// run of an agent has a random instance ID. After a restart the old ID is never seen again,
// whereas heartbeats from clones alternate between IDs.

const (
	// cloneAlternations is how often an earlier instance must reappear to indicate a clone. Once
	// is not enough, because a heartbeat sent before a restart may arrive late.
	cloneAlternations = 2

	// maxInstances is how many instances of one node are remembered.
	maxInstances = 4
)

// instance is one run of an agent.
type instance struct {
	boot     string
	source   string // source address of its heartbeats
	lastSeen time.Time
}

// instanceHistory tracks the recent instances of one node.
type instanceHistory struct {
	known []instance // ordered by last heartbeat, oldest first
	count int        // how often an earlier instance reappeared; reset after a quiet window
	last  time.Time  // when count last increased

	boot   string      // the newest instance
	starts []time.Time // when each new instance was first seen; at most maxStarts
}

// Agent starts are counted over startsSpan to detect crash loops, which need an operator's attention.
const (
	startsSpan = 10 * time.Minute
	maxStarts  = 64 // upper bound of the count
)

// recordStart counts a new instance as an agent start. The first instance that this voter sees after
// its own start is not counted.
func (h *instanceHistory) recordStart(boot string, now time.Time) {
	if boot == h.boot || slices.ContainsFunc(h.known, func(i instance) bool { return i.boot == boot }) {
		return
	}
	if h.boot != "" {
		h.forgetStarts(now)
		if len(h.starts) == maxStarts {
			h.starts = slices.Delete(h.starts, 0, 1)
		}
		h.starts = append(h.starts, now)
	}
	h.boot = boot
}

func (h *instanceHistory) forgetStarts(now time.Time) {
	h.starts = slices.DeleteFunc(h.starts, func(at time.Time) bool { return now.Sub(at) > startsSpan })
}

// observe records a heartbeat, and forgets observations older than window.
func (h *instanceHistory) observe(boot, source string, now time.Time, window time.Duration) {
	if now.Sub(h.last) > window {
		h.count = 0
	}
	h.known = slices.DeleteFunc(h.known, func(i instance) bool { return now.Sub(i.lastSeen) > window })

	at := slices.IndexFunc(h.known, func(i instance) bool { return i.boot == boot })
	if at >= 0 && at < len(h.known)-1 {
		// Another instance has sent a heartbeat since this one last did.
		h.count++
		h.last = now
	}

	if at >= 0 {
		h.known = slices.Delete(h.known, at, at+1)
	} else if len(h.known) == maxInstances {
		h.known = slices.Delete(h.known, 0, 1)
	}
	h.known = append(h.known, instance{boot, source, now})
}

// clones returns the sorted source addresses of the alternating instances, or nil if no clone
// was detected.
func (h *instanceHistory) clones(now time.Time, window time.Duration) []string {
	if h.count < cloneAlternations || now.Sub(h.last) > window {
		return nil
	}
	var sources []string
	for _, i := range h.known {
		sources = append(sources, i.source)
	}
	slices.Sort(sources)
	return sources
}

// RecordInstance records the instance ID and source address of a node's heartbeat.
func (t *Table) RecordInstance(node fleet.NodeID, boot, source string, now time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	h := t.instances[node]
	if h == nil {
		h = &instanceHistory{}
		t.instances[node] = h
	}
	h.recordStart(boot, now)
	h.observe(boot, source, now, t.window)
}

// ExpectInstance keeps the next RecordInstance from counting an instance as an agent start.
func (t *Table) ExpectInstance(node fleet.NodeID, boot string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if h := t.instances[node]; h != nil {
		h.boot = boot
	}
}

// Starts returns how many agent starts were seen for a node in the last ten minutes.
func (t *Table) Starts(node fleet.NodeID, now time.Time) int {
	t.mu.Lock()
	defer t.mu.Unlock()
	h := t.instances[node]
	if h == nil {
		return 0
	}
	h.forgetStarts(now)
	return len(h.starts)
}

// Clones returns the addresses of the hosts that share this node's identity, or nil if there
// is only one.
func (t *Table) Clones(node fleet.NodeID, now time.Time) []string {
	t.mu.Lock()
	defer t.mu.Unlock()
	if h := t.instances[node]; h != nil {
		return h.clones(now, t.window)
	}
	return nil
}
