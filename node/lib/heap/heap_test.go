package heap

import (
	"runtime"
	"testing"
)

func TestLargeHeapIsTrimmedOnlyWhenIdle(t *testing.T) {
	ballast := make([]byte, large)
	defer runtime.KeepAlive(ballast)
	runtime.GC()

	const forced = "/gc/cycles/forced:gc-cycles"
	for call, want := range []uint64{0, 1, 0, 1} {
		before := readMetric(forced)
		Trim()
		if got := readMetric(forced) - before; got != want {
			t.Errorf("call %d: %d collections, want %d", call+1, got, want)
		}
	}
}
