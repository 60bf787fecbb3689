package patch

import (
	"context"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"fleet/node/feature/drain"
	"fleet/node/fleet"
	"fleet/node/lib/filelock"
	"fleet/node/spec/patchspec"
	"fleet/node/system/pkgtool"
)

type recoveringHost struct {
	Host
	dir string
	log strings.Builder

	pending bool
}

func (h *recoveringHost) Pending(fleet.CommandID) (string, bool) { return "", h.pending }

func (h *recoveringHost) ID() fleet.NodeID        { return "" }
func (h *recoveringHost) File(string) string      { return h.dir }
func (h *recoveringHost) Log(string) *slog.Logger { return slog.New(slog.NewTextHandler(&h.log, nil)) }

func TestSlowInstallationIsNotRecovered(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := &recoveringHost{dir: t.TempDir()}
		same(t, "save", (&Saved{Open: &Run{Order: Order{Command: "slow"}}}).save(h.dir), nil)
		same(t, "date", os.Chtimes(statePath(h.dir), time.Now(), time.Now()), nil)
		if err := os.Mkdir(filepath.Join(h.dir, "finish.json"), 0o700); err != nil { // so that no process starts
			t.Fatal(err)
		}
		recovers := func() bool {
			ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
			defer cancel()
			same(t, "Run", (&Part{host: h, drains: &drain.Part{Holds: holdsBeside(h.dir)}}).Run(ctx), nil)
			return strings.Contains(h.log.String(), "interrupted patch installation")
		}
		release, _, _ := filelock.Try(filepath.Join(h.dir, lockFile)) // without naming a holder, like an older worker
		same(t, "recovers while the worker runs", recovers(), false)
		release()
		h.pending = true
		same(t, "recovers while the command waits for its reboot", recovers(), false)
		h.pending = false
		same(t, "recovers after its death", recovers(), true)
	})
}

func TestRecoveryDoesNotQueueForTheLock(t *testing.T) {
	t.Parallel()
	h := newAptHost(t, "ssl 1.0")
	h.write("/service", "drained")
	synctest.Test(t, func(t *testing.T) {
		open := &Run{Order: Order{Command: "slow", After: []string{"echo serving >" + h.Path("/service")}}, Drained: true, Restarts: true}
		o := Order{Operation: patchspec.Finish, Dir: h.Path("/state")}
		same(t, "save", (&Saved{Open: open}).save(o.Dir), nil)
		release, _ := awaitLock(t.Context(), o.Dir, "slow", pkgtool.LockTime)
		time.AfterFunc(time.Minute, release) // the worker exits for the reboot
		work(t.Context(), h.Tools, h.agent, o)
		same(t, "before the reboot", pkgtool.ReadLine(h.Path("/service")), "drained")
		time.Sleep(ownTime)
		work(t.Context(), h.Tools, h.agent, o)
		same(t, "when the command does not continue", pkgtool.ReadLine(h.Path("/service")), "serving")
	})
}
