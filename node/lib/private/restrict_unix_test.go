//go:build linux || darwin

package private

import (
	"os"
	"path/filepath"
	"testing"

	"fleet/node/lib/testcheck"
)

func TestRestrictOpen(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("requires root")
	}
	const serviceGroup = 72
	for _, c := range []struct {
		gid        int
		mode, want os.FileMode
	}{
		{os.Getegid(), 0o644, 0o600},
		{os.Getegid(), 0o750, 0o700},
		{serviceGroup, 0o644, 0o600},
		{serviceGroup, 0o640, 0o640},
	} {
		f, err := os.Create(filepath.Join(t.TempDir(), "f"))
		testcheck.NoError(t, err)
		defer f.Close()
		testcheck.NoError(t, f.Chown(-1, c.gid))
		testcheck.NoError(t, f.Chmod(c.mode))

		testcheck.NoError(t, RestrictOpen(f))

		if info, _ := f.Stat(); info.Mode() != c.want {
			t.Errorf("%s with the group %d became %s, want %s", c.mode, c.gid, info.Mode(), c.want)
		}
	}
}
