package audit

import (
	"log/slog"
	"path/filepath"
	"testing"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/raftfsm/entry"
)

// A voter stops with two queued notes that are dated a year ahead, and fleet time is then reset. Both
// must be kept in their order, and no longer be dated in the future.
func TestRedateQueue(t *testing.T) {
	dir := t.TempDir()
	now := time.Unix(1767225600, 0)
	queue := func() *Notes { return &Notes{path: filepath.Join(dir, notesFile), log: slog.New(slog.DiscardHandler)} }
	before := queue()
	for _, action := range []string{"First", "Second"} {
		before.enqueue(entry.Note{At: now.AddDate(1, 0, 0).UnixNano(), Activity: fleet.Activity{Action: action}})
	}

	testcheck.NoError(t, RedateQueue(dir, now))

	after := queue()
	after.loadQueue()
	if got := after.waiting; len(got) != 2 || got[0].At != now.UnixNano() || got[1].At != now.UnixNano()+1 || got[1].Action != "Second" {
		t.Errorf("the queue is %+v, want both notes in order from %d", got, now.UnixNano())
	}
}
