package filecopy

import (
	"os"
	"runtime"
	"slices"
	"syscall"
	"testing"
	"time"

	"fleet/node/lib/testcheck"
)

func TestFailedCopyDeletesAndReplacesNothing(t *testing.T) {
	n := newNetwork(t, 1, 1)
	h, old := n.hosts[0], tree{"d": "-> extra", "extra/f": "old", "f/g": "old"}
	writeTree(t, n.from, tree{"d/big": randomChunks(6), "f": "new"})
	writeTree(t, h.dir, old)
	n.order.Delete, n.tap = true, midway(func() { os.Remove(n.from + "/f") })
	n.copy(".")
	wantError(t, h.err, "the source changed")
	testcheck.NoError(t, h.part.partials.sweep(time.Now().Add(2*keepPartials)))
	wantTree(t, h.dir, old)
}

func TestStagedFolderIsRelayed(t *testing.T) {
	n := newNetwork(t, 1, 3)
	writeTree(t, n.from, tree{"d/e/big": randomChunks(4), "d/small": "new"})
	for _, h := range n.hosts {
		writeTree(t, h.dir, tree{"d": "old", (&destination{writer: string(h.id)}).partialName("d/") + "/stale": ""})
	}
	n.copy("d")
	n.wantCopied(n.hosts...)
	n.wantSent(4)
	f, err := n.hosts[0].part.offers["1"].content.open(2) // for a slow peer
	testcheck.NoError(t, err)
	f.Close()
}

func TestDeleteNeedsACompleteSource(t *testing.T) {
	from := t.TempDir()
	writeTree(t, from, tree{"f": ""})
	testcheck.NoError(t, syscall.Mkfifo(from+"/pipe", 0o600))
	_, err := Scan(t.Context(), []string{from}, Rules{Delete: true}, nil)
	wantError(t, err, "exclude it")
	_, err = Scan(t.Context(), []string{from}, Rules{Delete: true, Exclude: []string{"pipe"}}, func(_, _ int64) {})
	testcheck.NoError(t, err)
}

// onOwnThread gives the test a private mount namespace and root, which end with it.
func onOwnThread(t *testing.T) {
	runtime.LockOSThread()
	if syscall.Unshare(syscall.CLONE_NEWNS) != nil || syscall.Mount("", "/", "", syscall.MS_REC|syscall.MS_PRIVATE, "") != nil {
		t.Skip("mounting requires root")
	}
}

func TestDeleteSkipsMountsAndPartialFiles(t *testing.T) {
	onOwnThread(t)
	dir, outside := t.TempDir(), t.TempDir()
	writeTree(t, outside, tree{"f": "kept"})
	writeTree(t, dir, tree{"copied": "/", "extra/mount": "/", "extra/f": "", partialPrefix + "x": ""})
	mounts := []string{"extra/mount", "copied"}
	for _, name := range mounts {
		testcheck.NoError(t, syscall.Mount(outside, dir+"/"+name, "", syscall.MS_BIND, ""))
		defer syscall.Unmount(dir+"/"+name, syscall.MNT_DETACH)
	}
	base, _ := os.OpenRoot(dir)
	defer base.Close()
	x, m := deletion{report: &Report{}}, &Manifest{header: header{Mode: 0o755}, entries: []entry{{Path: "copied", Kind: kindFolder}}}
	if err := x.run(t.Context(), m, base); err != nil || !slices.Equal(x.report.Mounts, mounts) {
		t.Errorf("got %v and the mounts %q, want %q", err, x.report.Mounts, mounts)
	}
	wantTree(t, dir, tree{"copied/f": "kept", "extra/mount/f": "kept", partialPrefix + "x": ""})
	m.Mode = 0 // the user named the mount point
	testcheck.NoError(t, x.run(t.Context(), m, base))
	wantTree(t, outside, tree{})
}

func TestRootFolderIsProtected(t *testing.T) {
	dir := t.TempDir()
	writeTree(t, dir, tree{"lib": "-> usr/lib"})
	t.Run("chroot", func(t *testing.T) {
		onOwnThread(t)
		testcheck.NoError(t, syscall.Chroot(dir))
		for deletes, want := range map[bool]string{true: "refusing to delete", false: "it is a symbolic link"} {
			r := &receiver{Order: &Order{Rules: Rules{Delete: deletes}}}
			base, err := openFolder("/", nil)
			testcheck.NoError(t, err)
			d := newDestination(&Manifest{header: header{Mode: 0o755}, entries: []entry{{Path: "lib", Kind: kindFolder}}}, base, permissions{}, nil)
			wantError(t, r.inspect(t.Context(), d), want)
			d.close(nil)
		}
	})
}
