package statemanager

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"fleet/node/spec/inventoryspec"
	"fleet/node/spec/verdict"
)

// startReadingRun assigns an association whose run takes a minute, and lets that run read parameters.
func startReadingRun(w *world, names ...string) {
	w.with(func() { w.takes = time.Minute })
	w.assign(w.assignment("app", "render", "rate(1 day)"))

	id := w.Runs("app").Runs[0].CommandId
	for _, name := range names {
		w.NoteRead(id, verdict.Read{Reference: name, Version: 2, Stored: 7})
	}
}

// A host reports each version that a run has read once, and still does after a restart of the agent.
func TestReadsAreReported(t *testing.T) {
	inWorld(t, func(w *world) {
		startReadingRun(w, "/b", "/a", "/b")
		w.NoteRead("another command", verdict.Read{Reference: "/c"})
		time.Sleep(time.Minute)

		w.stop()
		w.start()

		if got, want := w.Status()[0].Parameters, "/a=2@7 /b=2@7"; got != want {
			t.Errorf("the host reports the reads %q, want %q", got, want)
		}
	})
}

// The voters would reject a report with an oversized value. The host names its blind spot instead.
func TestTooManyReads(t *testing.T) {
	inWorld(t, func(w *world) {
		var names []string
		for i := range 50 {
			names = append(names, fmt.Sprint("/", strings.Repeat("x", 100), i))
		}

		startReadingRun(w, names...)
		time.Sleep(time.Minute)

		if row := w.Status()[0]; len(row.Parameters) > inventoryspec.MaxText || row.Reason != reasonTooManyReads {
			t.Errorf("got %d bytes and the reason %q, want at most %d and %q", len(row.Parameters), row.Reason, inventoryspec.MaxText, reasonTooManyReads)
		}
	})
}
