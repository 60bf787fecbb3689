package filecopy

import (
	"os"
	"strings"
	"syscall"
	"testing"

	"fleet/node/lib/testcheck"
)

// A host's folder of uploads is a link to a volume, and the source has an empty folder of that name.
func TestFolderDoesNotDetachAVolume(t *testing.T) {
	for name, volume := range map[string]tree{"mounted": {"vol/photo": "data"}, "not mounted": {}} {
		t.Run(name, func(t *testing.T) {
			n := newNetwork(t, 1, 1)
			h := n.hosts[0]
			writeTree(t, n.from, tree{"site/index": "new", "site/uploads": "/"})
			writeTree(t, h.dir, tree{"site/index": "old", "site/uploads": "-> ../vol"})
			writeTree(t, h.dir, volume)
			before := readTree(t, h.dir)

			n.preview("site")
			wantError(t, h.err, "--exclude-files")
			n.copy("site")
			wantError(t, h.err, "--exclude-files")
			wantTree(t, h.dir, before)

			// The advice works, also with --delete and the name as a folder's.
			before["site/index"] = "new"
			n.order.Delete = true
			for _, pattern := range []string{"uploads", "uploads/"} {
				n.order.Exclude = []string{pattern}
				n.copy("site")
				testcheck.NoError(t, h.err)
				wantTree(t, h.dir, before)
			}
		})
	}
}

// netBindService is the attribute that "setcap cap_net_bind_service=ep" stores.
const netBindService = "\x01\x00\x00\x02\x00\x04\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00"

func giveCapability(t *testing.T, path string) {
	if err := syscall.Setxattr(path, "security.capability", []byte(netBindService), 0); err != nil {
		t.Skipf("cannot set file capabilities: %v", err)
	}
}

// A copy and its dry run both name what the replaced file had, and the new one lacks.
func TestLossesAreNoted(t *testing.T) {
	must := testcheck.NoError
	for name, c := range map[string]struct {
		old     tree
		prepare func(t *testing.T, path string)
		owner   string
		want    string // in the only note; "" if there is none
	}{
		"a plain file":  {old: tree{"f": "old"}},
		"capabilities":  {old: tree{"f": "old"}, prepare: giveCapability, want: "cap_net_bind_service=ep"},
		"a new owner":   {old: tree{"f": "new"}, prepare: giveCapability, owner: "7", want: "cap_net_bind_service=ep"},
		"same content":  {old: tree{"f": "new"}, prepare: giveCapability},
		"symbolic link": {old: tree{"f": "-> shared", "shared": "old"}, want: `"shared"`},
		"setuid": {old: tree{"f": "old"}, want: "4755", prepare: func(t *testing.T, path string) {
			must(t, os.Chmod(path, 0o755|os.ModeSetuid))
		}},
	} {
		t.Run(name, func(t *testing.T) {
			n := newNetwork(t, 1, 1)
			h := n.hosts[0]
			writeTree(t, n.from, tree{"f": "new"})
			writeTree(t, h.dir, c.old)
			if c.prepare != nil {
				c.prepare(t, h.dir+"/f")
			}
			n.order.Owner = c.owner

			for run, do := range []func(...string){n.preview, n.copy} {
				do("f")

				must(t, h.err)
				got := strings.Join(h.report.Notes, "\n")
				if !strings.Contains(got, c.want) || len(h.report.Notes) != min(len(c.want), 1) {
					t.Errorf("run %d has the notes %q, want %q", run, got, c.want)
				}
			}
		})
	}
}

// Only the mode of a file changes. The kernel would drop its capabilities even for a chown to the same owner.
func TestNewModeKeepsCapabilities(t *testing.T) {
	n := newNetwork(t, 1, 1)
	path := n.hosts[0].dir + "/f"
	writeTree(t, n.from, tree{"f": "same"})
	writeTree(t, n.hosts[0].dir, tree{"f": "same"})
	giveCapability(t, path)

	n.order.Mode = "0750"
	n.copy("f")

	if _, err := syscall.Getxattr(path, "security.capability", nil); err != nil {
		t.Errorf("reading the capabilities: %v; want them kept", err)
	}
}
