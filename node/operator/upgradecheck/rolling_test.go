package upgradecheck

import (
	"strings"
	"testing"
	"time"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/operator/windows"
	"fleet/node/sim"
	"fleet/node/spec/folder"
	"fleet/node/spec/window"
	"fleet/raftfsm/entry"
)

// A stored task keeps its meaning, also when its file is stored again. The check names it until
// its remedy is applied.
func TestStoredTaskThatRollsPastFailures(t *testing.T) {
	const text = "kind: window\nName: restart\nDuration: 1h\nLabels: [a=b]\nTasks:\n  - Script: systemctl restart app\n    MaxConcurrency: 1\n"

	withFleetToUpgrade(t, func(f *sim.Fleet, admin *client.Client) {
		t, ctx := f.T, f.T.Context()
		parse := func(text string) *fleet.Window {
			file, err := folder.ParseWindowFile([]byte(text))
			testcheck.NoError(t, err)
			return &file.Window
		}
		unsafeAfter := func(w *fleet.Window) []Stop {
			_, err := windows.Put(ctx, admin, "restart", w, "", time.Now())
			testcheck.NoError(t, err)
			return Run(ctx, admin, entry.MaxLevel).Unsafe
		}

		stored, err := window.Encode(parse(text))
		testcheck.NoError(t, err)
		again := parse(text)
		testcheck.NoError(t, windows.ApplyDefaults(ctx, admin, again, stored))
		if got := unsafeAfter(again); len(got) != 1 || got[0].Name != "restart" || !strings.Contains(got[0].Remedy, "MaxErrors: 0") {
			t.Errorf("got %+v, want the window with its remedy", got)
		}

		if got := unsafeAfter(parse(text + "    MaxErrors: 0\n")); len(got) > 0 {
			t.Errorf("after the remedy, got %+v", got)
		}
	})
}
