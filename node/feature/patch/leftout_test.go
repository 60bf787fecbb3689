package patch

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"os"
	"testing"

	"fleet/node/feature/pkgshare"
	"fleet/node/lib/testcheck"
	"fleet/node/protocol/patchwire"
	"fleet/node/spec/fileset"
	"fleet/node/spec/patchspec"
	"fleet/node/system/digestfile"
	"fleet/node/system/pkgmanager"
	"fleet/node/system/pkgmanager/pkgtest"
	"fleet/node/system/pkgtool"
)

// downloadIndexes returns the paths of the indexes of the host's present sources, by name.
func (h *testHost) downloadIndexes() map[string]string {
	sharer, err := pkgmanager.OpenSharer(h.Tools, pkgmanager.SharedIndexes)
	testcheck.NoError(h.t, err)
	paths, err := sharer.Refresh(h.t.Context())
	testcheck.NoError(h.t, err)
	return paths
}

// serveSnapshot gives the host a snapshot of some indexes, and of the package files that match a pattern.
func (h *testHost) serveSnapshot(paths map[string]string, packages string) *Snapshot {
	for _, path := range pkgtool.MatchingFiles(h.Path(packages)) {
		paths[path] = path
	}

	index := map[string]fileset.File{}
	byDigest := map[string]string{}
	for name, path := range paths {
		file, err := digestfile.Identify(path)
		testcheck.NoError(h.t, err)
		index[fileset.IndexKey(name)] = file
		byDigest[file.SHA256] = path
	}

	h.agent.peers = func(_ context.Context, _ patchwire.Peer, req pkgshare.Request) (io.ReadCloser, error) {
		if !req.Digest.IsZero() {
			return os.Open(byDigest[req.Digest.String()])
		}
		var b bytes.Buffer
		err := pkgshare.WriteIndex(&b, index)
		return io.NopCloser(&b), err
	}
	return &Snapshot{SnapshotUsed: patchspec.SnapshotUsed{Name: "dec", Created: now(), Expires: now().AddDate(0, 0, 35)}}
}

// rotatedKey creates the key new@example.org, exports it to /new.asc, and returns its ID.
func (h *testHost) rotatedKey() string {
	return h.sh(`gpg --batch --passphrase '' --quick-gen-key new@example.org ed25519 sign never
		gpg -a --export new@ >new.asc; gpg --with-colons -k new@ | grep ^pub | cut -d: -f5`)
}

// signSuite signs a suite with the key of a user, and has its source require the key in a file.
func (h *aptHost) signSuite(suite, user, keyFile string) {
	h.sh(fmt.Sprintf(`sed -i "s,trusted=yes,signed-by=$PWD/%s," etc/apt/sources.list.d/%s.list
		cd mirror/dists/%[2]s; gpg -u %s --yes --clearsign -o InRelease Release`, keyFile, suite, user))
}

func TestSnapshotWithBadAptSources(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	pkgtest.NeedPrograms(t, "gpg", "gpgv")
	h := newAptHost(t, "app 1", "tool 1")
	h.signingKey()
	newKey := h.rotatedKey()
	h.security("app 2", "extra 1")
	h.sh(`cd mirror/dists/main-security; sed -i 's/^Components: main/& contrib/; $ { p; s, main/, contrib/, }' Release`)
	h.publish("vendor-security", "", "tool 2")
	h.signSuite("main", "test@", "key.asc")
	h.signSuite("main-security", "test@", "key.asc")
	h.signSuite("vendor-security", "new@", "new.asc")
	snapshot := h.serveSnapshot(h.downloadIndexes(), "/mirror/pool/*")

	// The host has the vendor's old key, and has since gained a repository and a component.
	h.sh("cp key.asc new.asc; sed -i 's/$/ contrib/' etc/apt/sources.list.d/main-security.list")
	h.publish("late", "", "other 1")

	r, _ := h.run(Order{Operation: patchspec.Install, Snapshot: snapshot}, "")
	same(t, "installed", h.sh(debList), "app.all 2\ntool.all 1")
	same(t, "problem", r.Problem(), "")
	contains(t, r.Doubt(), "does not have the repository", "mirror late", "main-security/contrib", "the key "+newKey)

	// Fleet-Package can install from the other sources, but cannot know which version is the latest.
	desired := Desired{Dir: h.Path("/state"), Snapshot: snapshot, Packages: []patchspec.Named{{Name: "extra"}}, State: patchspec.Present}
	_, err := ensure(t.Context(), h.Tools, h.agent, desired)
	testcheck.NoError(t, err)
	desired.State = patchspec.Latest
	_, err = ensure(t.Context(), h.Tools, h.agent, desired)
	contains(t, fmt.Sprint(err), "does not have the repository")
}

// What is left of a snapshot after a failed import must be verified as strictly as a whole one.
func TestSnapshotWithUnverifiedAptLists(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	pkgtest.NeedPrograms(t, "gpg", "gpgv")
	h := newAptHost(t, "altered 1", "good 1", "renamed 1", "unsigned 1")
	h.signingKey()
	h.signSuite("main", "test@", "key.asc")
	for _, name := range []string{"altered", "good", "renamed", "unsigned"} {
		h.publish(name+"-security", "", name+" 2")
	}
	h.sh("sed -i 's/^Suite:.*/Suite: other-security/' mirror/dists/renamed-security/Release")
	for _, name := range []string{"altered", "good", "renamed"} {
		h.signSuite(name+"-security", "test@", "key.asc")
	}

	indexes := h.downloadIndexes()
	h.sh("sed -i s/test/TEST/ ." + pkgmanager.SharedIndexes + "/lists/*altered*_Packages")
	snapshot := h.serveSnapshot(indexes, "/mirror/pool/*")

	r, _ := h.run(Order{Operation: patchspec.Install, Snapshot: snapshot}, "")
	same(t, "installed", h.sh(debList), "altered.all 1\ngood.all 2\nrenamed.all 1\nunsigned.all 1")
	wantUnknown(t, r, "does not match its Release file", `is that of "other-security"`, "unsigned-security failed verification")
}

func TestSnapshotWithBadDnfRepositories(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	pkgtest.NeedPrograms(t, "gpg", "rpmsign")
	h := newRPMHost(t, rockyLinux, `host app 1-1
		host lib 1-1
		host tool 1-1
		updates app 2-1; fix Important CVE-2026-1
		updates lib 2-1; fix Important CVE-2026-2
		vendor tool 2-1; fix Important CVE-2026-3`)
	h.signingKey()
	newKey := h.rotatedKey()
	h.repo("updates", "updates", "gpgkey=file://"+h.Path("/key.asc"))
	h.repo("vendor", "vendor", "repo_gpgcheck=1\ngpgkey=file://"+h.Path("/new.asc"))
	h.sh(`sign() { rpmsign -D "_gpg_name $1" -D "__gpg $(command -v gpg)" --addsign $2; }
		sign test@ srv/updates/app-*; sign new@ srv/updates/lib-*
		createrepo_c -q --no-database srv/updates; modifyrepo_c srv/updates/updateinfo.xml srv/updates/repodata
		gpg -u new@ -a --detach-sign srv/vendor/repodata/repomd.xml`)
	snapshot := h.serveSnapshot(h.downloadIndexes(), "/srv/*/*.rpm")

	// The host has only the old key, and has since gained a repository.
	h.sh("cp key.asc new.asc")
	h.repo("late", "late", "")
	h.mirror.Close()

	r, _ := h.run(Order{Operation: patchspec.Install, Snapshot: snapshot}, anySecurity)
	same(t, "installed", h.sh("rpm -q app lib tool"), "app-2-1.noarch\nlib-1-1.noarch\ntool-1-1.noarch")
	wantUnknown(t, r, "does not have the repository late", "repository vendor failed verification", "the key "+newKey)
	contains(t, states(r), "lib.noarch 2-1 is signed with the key "+newKey)
}
