//go:build unix

package filecopy

import (
	"os"
	"os/exec"
	"testing"

	"fleet/node/lib/testcheck"
)

// Each case runs twice, because cp and scp nest a folder the second time.
func TestPathsAsInRsync(t *testing.T) {
	testcheck.Long(t)
	needRsync(t)
	for _, sources := range [][]string{{"f"}, {"d"}, {"d/"}, {"d/."}, {"f", "d/"}, {"d/", "e/"}} {
		for _, destination := range []string{"new", "new/", "new/deeper", "folder", "link"} {
			n, reference := newNetwork(t, 1, 1), t.TempDir()
			writeTree(t, n.from, tree{"f": "f", "d/.g": "g", "d/sub/h": "h", "d/l": "-> sub", "e/sub/i": "i"})
			for _, dir := range []string{n.hosts[0].dir, reference} {
				writeTree(t, dir, tree{"folder/kept": "kept", "folder/f": "old", "link": "-> folder"})
			}
			rsync := exec.Command("rsync", append(append([]string{"-rl", "--mkpath"}, sources...), reference+"/"+destination)...)
			rsync.Dir, n.order.Destination = n.from, destination
			testcheck.NoError(t, rsync.Run())
			for range 2 {
				n.copy(sources...)
				testcheck.NoError(t, n.hosts[0].err)
				wantTree(t, n.hosts[0].dir, readTree(t, reference))
			}
		}
	}
}

func TestLinksDoNotRedirectACopy(t *testing.T) {
	for destination, want := range map[string]string{"": "", "d/": "another user controls"} {
		n, outside := newNetwork(t, 1, 1), t.TempDir()
		h := n.hosts[0]
		writeTree(t, n.from, tree{"d/f": "new"})
		writeTree(t, h.dir, tree{"d": "-> " + outside})
		testcheck.NoError(t, os.Chmod(h.dir, 0o777))
		n.order.Destination, n.order.Delete = destination, true
		if n.copy("d"); want == "" {
			n.wantCopied(h)
		} else {
			wantError(t, h.err, want)
		}
		wantTree(t, outside, tree{})
	}
}

func TestOwnerAndMode(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("requires root")
	}
	old := permissions{7, 8, 0o750}
	for name, c := range map[string]struct {
		content, owner, mode string
		sticky               bool
		want                 permissions
	}{
		"a new file":                  {want: permissions{0, 0, 0o755}},
		"a replaced file":             {content: "old", want: permissions{7, 8, 0o750}},
		"the source's mode":           {content: "old", mode: PreserveMode, want: permissions{7, 8, 0o755}},
		"only the permissions":        {content: "new", owner: "root:9", mode: "0600", want: permissions{0, 9, 0o600}},
		"a new group":                 {content: "new", owner: ":9", want: permissions{7, 9, 0o750}},
		"another user's file in /tmp": {content: "old", sticky: true, want: permissions{0, 0, 0o755}},
	} {
		n := newNetwork(t, 1, 1)
		h := n.hosts[0]
		writeTree(t, n.from, tree{"f": "new"})
		testcheck.NoError(t, os.Chmod(n.from+"/f", 0o755|os.ModeSetuid))
		if c.content != "" {
			f, _ := os.Create(h.dir + "/f")
			f.WriteString(c.content)
			testcheck.NoError(t, old.apply(f))
			f.Close()
		}
		if c.sticky {
			testcheck.NoError(t, os.Chmod(h.dir, 0o777|os.ModeSticky))
		}
		n.order.Owner, n.order.Mode = c.owner, c.mode
		for _, changed := range []int{1, 0} {
			if n.preview("f"); h.report.Changed != changed {
				t.Errorf("%s: the dry run lists %q, want %d changes", name, h.changes, changed)
			}
			n.copy("f")
			n.wantCopied(h)
			if info, _ := os.Stat(h.dir + "/f"); permissionsOf(info) != c.want || h.report.Changed != changed {
				t.Errorf("%s: got %o and %d changes, want %o and %d", name, permissionsOf(info), h.report.Changed, c.want, changed)
			}
		}
	}
}

func TestOtherHardLinksKeepTheirMode(t *testing.T) {
	n := newNetwork(t, 1, 1)
	dir := n.hosts[0].dir
	writeTree(t, n.from, tree{"f": "same"})
	writeTree(t, dir, tree{"other": "same"})
	testcheck.NoError(t, os.Link(dir+"/other", dir+"/f"))
	n.order.Mode = "0777"
	n.copy("f")
	copied, _ := os.Stat(dir + "/f")
	if other, _ := os.Stat(dir + "/other"); copied.Mode() != 0o777 || other.Mode() == 0o777 {
		t.Errorf("got the modes %s and %s, want only the first changed", copied.Mode(), other.Mode())
	}
}

func TestModesOfNewFolders(t *testing.T) {
	n := newNetwork(t, 1, 1)
	writeTree(t, n.from, tree{"keys/tmp": "/", "public": "/"})
	modes := map[string]os.FileMode{"": 0o755, "/keys": 0o700, "/keys/tmp": 0o777 | os.ModeSticky}
	for name, mode := range modes {
		testcheck.NoError(t, os.Chmod(n.from+name, mode))
	}
	n.order.Destination = "parent/keys"
	n.copy("keys/", "public/")
	for name, want := range modes {
		if info, _ := os.Stat(n.hosts[0].dir + "/parent" + name); info.Mode() != want|os.ModeDir {
			t.Errorf("parent%s: got %s, want %s", name, info.Mode(), want)
		}
	}
}
