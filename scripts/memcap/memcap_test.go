package memcap

import (
	"strings"
	"testing"
)

var held []byte

func TestCapCanFail(t *testing.T) {
	if *capped {
		Run(t, func(*testing.T) { held = make([]byte, 520_000_000) })
		return
	}
	if !enforced() {
		t.Skip("no cap on this platform")
	}
	// The garbage collector crashes without a message when it cannot allocate.
	if out, err := rerunWithMemoryLimit(t); err == nil || !strings.Contains(out, "memory") && !strings.Contains(out, "SIGSEGV") {
		t.Errorf("allocating 520 MB gave %v, want a failure for lack of memory:\n%.2000s", err, out)
	}
}

func TestCapLeavesRoom(t *testing.T) {
	Run(t, func(*testing.T) { held = make([]byte, 300_000_000) })
}
