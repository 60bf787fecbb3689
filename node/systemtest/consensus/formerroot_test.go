package node

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"fleet/node/lib/testcheck"
	"fleet/node/spec/warning"
)

func copyKeyFile(t *testing.T, from, to string) {
	t.Helper()
	content, err := os.ReadFile(from)
	testcheck.NoError(t, err)
	testcheck.NoError(t, os.WriteFile(to, content, 0o600))
}

// TestRestoreWithFormerRootKey restores on a host that missed a rotation, while all others are
// off. It then follows the warning that appears when one returns.
func TestRestoreWithFormerRootKey(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	withWindows(t, 1, 2, simulationOptions{}, func(f *windowFleet) {
		time.Sleep(5 * time.Second)
		b, _ := f.backup()
		f.crash("n2")

		former, root := f.rootKey()
		change := f.rootChange()
		_, err := change.Rotate(f.t.Context(), former, root)
		testcheck.NoError(f.t, err)
		change.API.Close()
		f.wait(time.Minute, "n3 knows the new key", func() bool { return f.nodes["n3"].Trust().Succession != nil })
		f.crash("n1")
		f.crash("n3")

		f.start("n2")
		f.restore(b, "n2")
		f.start("n3")
		warns := func() bool {
			return messageOf(f.nodes["n2"].LocalStatus().Warnings, warning.RootKeyReplaced.Code) != ""
		}
		follows := func() bool { return f.nodes["n3"].Trust().HasVoter(f.id("n2")) }
		f.wait(time.Minute, "n2 warns", warns)
		if follows() {
			f.t.Fatal("n3 accepted a former root key")
		}

		f.crash("n2")
		copyKeyFile(f.t, change.Path, filepath.Join(f.dir, "root.key"))
		const force = true
		_, err = f.recover("n2", force)
		testcheck.NoError(f.t, err)
		f.start("n2")
		f.wait(time.Minute, "n3 follows", follows)
		if warns() {
			f.t.Error("n2 still warns")
		}
	})
}
