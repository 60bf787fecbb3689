package patch

import (
	"bytes"
	"context"
	"io"
	"strings"
	"testing"
	"testing/synctest"

	"fleet/node/feature/pkgshare"
	"fleet/node/lib/testcheck"
	"fleet/node/peer/rpc"
	"fleet/node/protocol/patchwire"
	"fleet/node/spec/patchspec"
	"fleet/node/system/pkgmanager/pkgtest"
)

// newGapHost returns a host with some packages, and an order that installs their updates from a
// snapshot. That snapshot lacks the files of the packages whose names start with "gone".
func newGapHost(t *testing.T, installed []string, updates ...string) (*aptHost, Order) {
	pkgtest.NeedPrograms(t, "gpg", "gpgv")
	h := newAptHost(t, installed...)
	h.signingKey()
	h.security(updates...)
	h.signSuite("main", "test@", "key.asc")
	h.signSuite("main-security", "test@", "key.asc")
	snapshot := h.serveSnapshot(h.downloadIndexes(), "/mirror/pool/*")

	serve := h.agent.peers
	h.agent.peers = func(ctx context.Context, peer patchwire.Peer, req pkgshare.Request) (io.ReadCloser, error) {
		if !strings.HasPrefix(req.Package, "gone") {
			return serve(ctx, peer, req)
		}
		var empty bytes.Buffer
		err := pkgshare.WriteIndex(&empty, nil)
		return io.NopCloser(&empty), err
	}
	return h, Order{Operation: patchspec.Install, Snapshot: snapshot}
}

// A snapshot lacks one update, and the dependency of another. The host installs the third, is the
// canary for only that one, and returns to service. It is neither failed nor compliant.
func TestSnapshotLacksPackages(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	h, o := newGapHost(t, []string{"app 1", "gone 1", "tool 1"}, "app 2", "gone 2", "tool 2; Depends: gone-lib", "gone-lib 1")
	o.After = []string{"echo $FLEET_PATCH_RESULT >" + h.Path("/result")}
	o.Health = []string{"test ! -e " + h.Path("/result") + " || touch " + h.Path("/checked")}
	var announced []string
	h.agent.permitted = func(_ context.Context, req rpc.PatchBeginRequest) (rpc.PatchBeginResponse, error) {
		announced = req.Packages
		return rpc.PatchBeginResponse{}, nil
	}

	r, _ := h.run(o, "")

	same(t, "problem", r.Problem(), "")
	same(t, "compliant", r.Compliant(), false)
	contains(t, r.Remark(false).Left, "incomplete snapshot: snapshot dec does not have gone.all 2", "and 1 more")
	same(t, "versions that the leader takes as tested", strings.Join(announced, ","), "app.all 2")
	same(t, "result for the --after script", h.sh("cat result"), "Success")
	same(t, "health checked afterward", h.sh("test ! -e checked || echo yes"), "yes")

	// Trouble would keep the other members of the host's cluster from being patched.
	saved, err := Load(h.Path("/state"))
	testcheck.NoError(t, err)
	same(t, "trouble", saved.Trouble, "")
}

// A host has gained a repository since its snapshot was made. It is unknown, but fails only if the
// snapshot is too old as well.
func TestSnapshotLacksRepository(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	h, o := newGapHost(t, []string{"app 1"}, "app 2")
	h.publish("late", "", "other 1")

	r, _ := h.run(o, "")
	same(t, "problem", r.Problem(), "")
	contains(t, r.Doubt(), "does not have the repository")
	contains(t, r.Remark(false).Left, "incomplete snapshot: snapshot dec: it does not have the repository")

	o.Snapshot.Expires = now().AddDate(0, 0, -1)
	r, _ = h.run(o, "")
	contains(t, r.Problem(), "age limit")
}

// What a snapshot lacks must not excuse an update that cannot be installed for another reason.
func TestSnapshotGapHidesNoConflict(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	h, o := newGapHost(t, []string{"app 1", "gone 1", "old 1"}, "app 2; Conflicts: old", "gone 2")

	r, _ := h.run(o, "")

	contains(t, r.Problem(), "--allow-remove old")
}

// Nor must it excuse an update after which the host is unhealthy.
func TestSnapshotGapHidesNoFailedHealthCheck(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		h, o := newGapHost(t, []string{"app 1", "gone 1"}, "app 2", "gone 2")
		h.publish("late", "", "other 1")
		o.After = []string{"touch " + h.Path("/sick")}
		o.Health = []string{"test ! -e " + h.Path("/sick")}

		r, _ := h.run(o, "")

		contains(t, r.Problem(), "the health check failed after the installation")
	})
}
