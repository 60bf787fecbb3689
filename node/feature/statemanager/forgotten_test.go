package statemanager

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/spec/association"
)

var recordDamage = map[string]func(path string) error{
	"empty":   func(path string) error { return os.Truncate(path, 0) },
	"cut":     func(path string) error { return os.Truncate(path, 20) },
	"zeros":   func(path string) error { return os.WriteFile(path, make([]byte, 200), 0o600) },
	"missing": os.Remove,
}

// loseRecord restarts the agent with a damaged record. The world's voters keep no receipts.
func (w *world) loseRecord(name string, damage func(path string) error) {
	w.stop()
	testcheck.NoError(w.t, damage(filepath.Join(w.files.dir, recordFile(name))))
	w.start()
	time.Sleep(time.Minute)
}

func TestOnceWaitsAfterLosingItsRecord(t *testing.T) {
	for name, damage := range recordDamage {
		inWorld(t, func(w *world) {
			a := w.assignment("setup", "a", once)
			w.assign(a)
			w.loseRecord("setup", damage)
			w.expectStarted(name, "a")
			w.expectDrain(fleet.SyncUnknown, "fleet state run", "free")

			w.rollOut(a, 1)
			w.expectDrain(fleet.SyncInSync, "", "free")
			w.assign(w.assignment("setup", "b", once))
			time.Sleep(2 * suspendOffline)
			w.expectStarted("the next revision", "b")
		})
	}
}

func TestRecordLostBeforeActivation(t *testing.T) {
	inWorld(t, func(w *world) {
		a := w.assignment("setup", "a", once)
		w.rollOut(a, 1)
		w.loseRecord("setup", os.Remove)
		w.assign(w.assignment("other", "o", once)) // a new list prunes the directory
		w.stop()
		w.start()
		w.assign(a)
		w.expectStarted("when it becomes active", "o")

		w.rollOut(w.assignment("setup", "b", once), 1)
		w.stop()
		w.start()
		time.Sleep(2 * suspendOffline)
		w.expectStarted("after a change that was not activated")

		w.assign()
		w.stop()
		w.start()
		w.assign(a)
		w.expectStarted("after the host lost and regained it", "a")
	})
}

func TestLostRecordMayHaveHeldADrain(t *testing.T) {
	inWorld(t, func(w *world) {
		w.assign(w.hooked("app", "1 in sync", association.Hooks{After: "fail"}))
		w.loseRecord("app", os.Remove)
		w.expectStarted("without the record", "after")
		w.expectDrain(fleet.SyncFailed, "still drained", "held")

		w.assign(w.hooked("app", "2 in sync", workingHooks))
		w.expectStarted("with working hooks", "after", "health")
		w.expectDrain(fleet.SyncInSync, "", "free")
	})
}
