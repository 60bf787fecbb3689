package consensus

import (
	"path/filepath"
	"testing"
	"time"

	"fleet/node/lib/testcheck"
	"fleet/node/sim"
	"fleet/node/spec/warning"
)

// TestRestoreWithFormerRootKey restores on a host that missed a rotation, while all others are
// off. It then follows the warning that appears when one returns.
func TestRestoreWithFormerRootKey(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	sim.Run(t, 1, 2, sim.Options{}, func(f *sim.Fleet) {
		time.Sleep(5 * time.Second)
		b, _ := f.Backup()
		f.Crash("n2")

		former, root := f.RootKey()
		change := newRootChange(f)
		_, err := change.Rotate(f.T.Context(), former, root)
		testcheck.NoError(f.T, err)
		change.API.Close()
		f.Await(time.Minute, "n3 knows the new key", func() bool { return f.Nodes["n3"].Trust().Succession != nil })
		f.Crash("n1")
		f.Crash("n3")

		f.Start("n2")
		f.Restore(b, "n2")
		f.Start("n3")
		warns := func() bool {
			return sim.WarningMessage(f.Nodes["n2"].LocalStatus().Warnings, warning.RootKeyReplaced.Code) != ""
		}
		follows := func() bool { return f.Nodes["n3"].Trust().HasVoter(f.ID("n2")) }
		f.Await(time.Minute, "n2 warns", warns)
		if follows() {
			f.T.Fatal("n3 follows n2, want it to reject a trust.json signed with the former root key")
		}

		// Recover with the current key, as the warning advises.
		f.Crash("n2")
		sim.CopyKeyFile(f.T, change.Path, filepath.Join(f.Dir, "root.key"))
		const force = true
		_, err = f.TryRecover("n2", force)
		testcheck.NoError(f.T, err)
		f.Start("n2")
		f.Await(time.Minute, "n3 follows", follows)
		if warns() {
			f.T.Errorf("n2 still warns of %s, want no such warning after the recovery", warning.RootKeyReplaced.Code)
		}
	})
}
