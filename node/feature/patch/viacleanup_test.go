package patch

import (
	"testing"

	"fleet/node/lib/testcheck"
	"fleet/node/spec/patchspec"
	"fleet/node/system/pkgmanager"
)

// A host is patched from a snapshot, as it would be through a peer. It then keeps each index once, and
// no package or binary cache, not even from a worker that was killed. Other caches are left alone.
func TestViewKeepsOnlyIndexes(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	h, o := newGapHost(t, []string{"app 1"}, "app 2")
	const view = "." + pkgmanager.PeerView
	const others = "var/cache/apt/archives/app_1_all.deb ." + sharedCache + "/served"
	h.sh("mkdir -p ." + sharedCache + "; touch " + others)
	o.Before = []string{"cd " + h.Path(pkgmanager.PeerView) + "; touch archives/killed_1_all.deb pkgcache.bin srcpkgcache.bin"}

	r, _ := h.run(o, "")

	same(t, "installed", r.Problem()+h.sh(debList), "app.all 2")
	same(t, "packages and binary caches", h.sh("find "+view+" -name '*.deb' -o -name '*.bin'"), "")
	same(t, "lists that are stored twice", h.sh("find "+view+"/lists -name '*_Packages' -size +0 -links 1"), "")
	h.sh("ls " + others)

	// The shared files are still good for the next refresh.
	r, _ = h.run(Order{Operation: patchspec.Scan, Snapshot: o.Snapshot}, "")
	same(t, "compliant in the next scan", r.Compliant(), true)
}
