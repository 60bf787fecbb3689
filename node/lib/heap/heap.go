// Package heap returns an agent's unused memory to the operating system. By itself, the runtime
// keeps about twice the live heap.
package heap

import (
	"runtime/debug"
	"runtime/metrics"
	"time"
)

// TrimEvery is the interval for calls of Trim in an idle process. They replace the collections
// that the runtime forces every two minutes.
const TrimEvery = time.Minute

// large is the live heap size, in bytes, from which trimming is not worth a collection.
const large = 32 << 20

// Trim collects garbage and releases the free memory, unless the heap is large.
func Trim() {
	live := []metrics.Sample{{Name: "/gc/heap/live:bytes"}}
	metrics.Read(live)
	if live[0].Value.Uint64() < large {
		debug.FreeOSMemory()
	}
}
