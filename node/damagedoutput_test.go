package node

import (
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"fleet/node/lib/testcheck"
	"fleet/node/spec/warning"
)

// A power cut empties a host's stored outputs. When the agent starts, it deletes them and reports the damage.
func TestDamagedOutputIsDeletedAndReported(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b := newSimulation(t, 1, 1)
		defer b.stopAll()
		c := b.client()
		defer c.Close()
		b.await(b.mustSend(c))
		outputs := func() []string {
			paths, err := filepath.Glob(filepath.Join(b.data("n2"), "blob", "*"))
			testcheck.NoError(t, err)
			return paths
		}

		b.crash("n2")
		damaged := outputs()
		for _, path := range damaged {
			testcheck.NoError(t, os.Truncate(path, 0))
		}
		b.start("n2")
		synctest.Wait()

		b.wait(time.Minute, "n2 reports the damage", func() bool {
			return messageOf(b.nodes["n2"].LocalStatus().Warnings, warning.OutputsDamaged.Code) != ""
		})
		for _, path := range damaged {
			if info, err := os.Stat(path); err == nil && info.Size() == 0 {
				t.Errorf("%s is still there and empty, want it deleted", path)
			}
		}
	})
}
