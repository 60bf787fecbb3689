package commands

import (
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"fleet/node/lib/testcheck"
	"fleet/node/sim"
	"fleet/node/spec/warning"
)

// A power cut empties a host's stored outputs. When the agent starts, it deletes them and reports the damage.
func TestDamagedOutputIsDeletedAndReported(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := sim.New(t, 1, 1)
		defer f.StopAll()
		c := f.Client()
		defer c.Close()
		f.AwaitCommand(f.Send(c))
		outputs := func() []string {
			paths, err := filepath.Glob(filepath.Join(f.DataDir("n2"), "blob", "*"))
			testcheck.NoError(t, err)
			return paths
		}

		f.Crash("n2")
		damaged := outputs()
		for _, path := range damaged {
			testcheck.NoError(t, os.Truncate(path, 0))
		}
		f.Start("n2")
		synctest.Wait()

		f.Await(time.Minute, "n2 reports the damage", func() bool {
			return sim.WarningMessage(f.Nodes["n2"].LocalStatus().Warnings, warning.OutputsDamaged.Code) != ""
		})
		for _, path := range damaged {
			if info, err := os.Stat(path); err == nil && info.Size() == 0 {
				t.Errorf("%s is still there and empty, want it deleted", path)
			}
		}
	})
}
