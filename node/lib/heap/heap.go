// Package heap returns an agent's unused memory to the operating system. By itself, the runtime
// keeps about twice the live heap.
package heap

import (
	"runtime/debug"
	"runtime/metrics"
	"sync/atomic"
	"time"
)

// TrimEvery is the interval for calls of Trim in an idle process. They replace the collections
// that the runtime forces every two minutes.
const TrimEvery = time.Minute

// large is the live heap size, in bytes, from which trimming is not worth an extra collection.
const large = 32 << 20

// lastCycles is the number of collections that had completed when Trim was last called.
var lastCycles atomic.Uint64

// Trim collects garbage and releases the free memory.
//
// It trims a large heap only if there has been no collection since the start of the previous call.
// The process is idle then, and the runtime would soon force a collection anyway.
func Trim() {
	cycles := readMetric("/gc/cycles/total:gc-cycles")
	previous := lastCycles.Swap(cycles)

	idle := cycles == previous
	if idle || readMetric("/gc/heap/live:bytes") < large {
		debug.FreeOSMemory()
	}
}

func readMetric(name string) uint64 {
	samples := []metrics.Sample{{Name: name}}
	metrics.Read(samples)
	return samples[0].Value.Uint64()
}
