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

// A copy and its dry run both refuse to drop privileges, unless a mode is given.
func TestPrivilegesAreNotLostByAccident(t *testing.T) {
	setuid := func(t *testing.T, path string) { testcheck.NoError(t, os.Chmod(path, 0o755|os.ModeSetuid)) }
	for name, c := range map[string]struct {
		old, owner, mode string
		prepare          func(t *testing.T, path string)
		refusal, note    string
	}{
		"capabilities":          {old: "old", prepare: giveCapability, refusal: "cap_net_bind_service=ep"},
		"a new owner":           {old: "new", prepare: giveCapability, owner: "7", refusal: "cap_net_bind_service=ep"},
		"same content":          {old: "new", prepare: giveCapability},
		"accepted capabilities": {old: "old", prepare: giveCapability, mode: "0644", note: "cap_net_bind_service=ep"},
		"setuid":                {old: "old", prepare: setuid, refusal: "add --mode 0755"},
		"accepted setuid":       {old: "old", prepare: setuid, mode: "0755"},
	} {
		t.Run(name, func(t *testing.T) {
			n := newNetwork(t, 1, 1)
			h := n.hosts[0]
			writeTree(t, n.from, tree{"f": "new"})
			writeTree(t, h.dir, tree{"f": c.old})
			c.prepare(t, h.dir+"/f")
			n.order.Owner, n.order.Mode = c.owner, c.mode

			for run, do := range []func(...string){n.preview, n.copy} {
				do("f")

				if c.refusal != "" {
					wantError(t, h.err, c.refusal)
					wantTree(t, h.dir, tree{"f": c.old})
					continue
				}
				testcheck.NoError(t, h.err)
				got := strings.Join(h.report.Notes, "\n")
				if !strings.Contains(got, c.note) || len(h.report.Notes) != min(len(c.note), 1) {
					t.Errorf("run %d has the notes %q, want %q", run, got, c.note)
				}
			}

			if info, _ := os.Stat(h.dir + "/f"); c.mode != "" && info.Mode()&os.ModeSetuid != 0 {
				t.Errorf("the new content has the mode %s, want no setuid bit", info.Mode())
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
