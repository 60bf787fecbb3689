package memcap

import (
	"strings"
	"testing"
)

var held []byte

func TestCapCanFail(t *testing.T) {
	if *capped {
		held = make([]byte, 520_000_000)
		return
	}
	if !enforced() {
		t.Skip("no cap on this platform")
	}
	if out, err := child(t); err == nil || !strings.Contains(out, "memory") {
		t.Errorf("allocating 520 MB gave %v, want an out-of-memory crash:\n%.2000s", err, out)
	}
}

func TestCapLeavesRoom(t *testing.T) {
	Run(t, func(*testing.T) { held = make([]byte, 300_000_000) })
}
