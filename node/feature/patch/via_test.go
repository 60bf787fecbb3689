package patch

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"fleet/node/feature/pkgshare"
	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/protocol/patchwire"
	"fleet/node/spec/patchspec"
	"fleet/node/system/pkgmanager"
	"fleet/node/system/pkgtool"
)

var viaGateway = []patchwire.Peer{"gateway"}

// usePeer lets h ask another host's server. The peer "corrupt" alters packages, and "replay"
// repeats the first list of indexes.
func (h *testHost) usePeer(peer *testHost) {
	server := newShareServer(*peer.Tools)
	var first []byte
	h.agent.peers = func(ctx context.Context, name patchwire.Peer, req pkgshare.Request) (io.ReadCloser, error) {
		var b bytes.Buffer
		err := server.Serve(ctx, fleet.CommandID(fmt.Sprint(h.commands)), req, &b)
		answer := b.Bytes()
		switch {
		case err != nil:
			return nil, err
		case first == nil:
			first = answer
		case name == "replay" && req == pkgshare.Request{}:
			answer = first
		case name == "corrupt" && req.Package != "" && !req.Digest.IsZero():
			answer[len(answer)-1]++
		}
		return io.NopCloser(bytes.NewReader(answer)), nil
	}
}

// signingKey creates a key for the host's scripts, and exports it to /key.asc.
func (h *testHost) signingKey() {
	home, err := os.MkdirTemp("", "gpg") // short enough for the agent's socket
	testcheck.NoError(h.t, err)
	h.t.Cleanup(func() {
		exec.Command("gpgconf", "--homedir", home, "--kill", "gpg-agent").Run()
		os.RemoveAll(home)
	})
	h.Env = append(h.Env, "GNUPGHOME="+home)
	h.sh("gpg --batch --passphrase '' --quick-gen-key test@example.org ed25519 sign never; gpg -a --export >key.asc")
}

func TestViaApt(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	newTestHost(t, "", "gpg", "gpgv")
	peer, h := newAptHost(t, "app 1"), newAptHost(t, "app 1", "pinned 1")
	h.usePeer(peer.testHost)
	peer.signingKey()
	mirror := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if _, password, _ := r.BasicAuth(); password != "secret" { // only the peer has it
			w.WriteHeader(http.StatusUnauthorized)
			return
		}
		http.StripPrefix("/secret_path", http.FileServer(http.Dir(peer.Path("/mirror")))).ServeHTTP(w, r)
	}))
	defer mirror.Close()
	location := mirror.Listener.Addr().String() + "/secret_path"
	const sign = "rm etc/apt/sources.list.d/*; cd mirror/dists/main-security; gpg --yes --clearsign -o InRelease Release; touch -r Release InRelease"
	publish := func(packages ...string) {
		peer.security(packages...)
		peer.sh(sign)
	}
	sources := func(suite, key string) {
		h.write("/etc/apt/sources.list.d/a.sources", fmt.Sprintf("Types: deb\nURIs: http://%s\nSuites: %s\nComponents: main\nArchitectures: amd64\nTrusted: yes\nSigned-By: %s\n", location, suite, key))
	}
	run := func(operation string, peers ...patchwire.Peer) *patchspec.Report {
		r, _ := h.run(Order{Operation: operation, Via: peers}, "")
		return r
	}
	peer.write("/etc/apt/sources.list", fmt.Sprintf("deb [arch=amd64 signed-by=%s] http://user:secret@%s main-security main\n", peer.Path("/key.asc"), location))
	h.sh("mv mirror/pool/app* app.deb; rm etc/apt/sources.list.d/*")
	h.write("/etc/apt/preferences", "Package: pinned\nPin: origin 127.0.0.1\nPin-Priority: -1\n")
	sources("main-security", peer.Path("/key.asc"))
	publish("app 1:2+b~1; Depends: lib", "lib 1", "pinned 2")

	contains(t, run(patchspec.Install, "corrupt").Problem(), "via corrupt: the data was altered")
	same(t, "after altered data", h.sh(debList), "app.all 1\npinned.all 1")
	r := run(patchspec.Install, "corrupt", "gateway")
	contains(t, r.Problem()+fmt.Sprint(r.Notes), "[via corrupt: the data was altered")
	const patched = "app.all 1:2+b~1\nlib.all 1\npinned.all 1"
	same(t, "with a second peer", h.sh(debList), patched)

	h.sh("dpkg -i app.deb; dpkg -P lib")
	peer.sh("rm mirror/pool/*")
	publish("app 1:3", "lib 2", "pinned 3")
	r, _ = h.run(Order{Operation: patchspec.Install, Via: viaGateway, Like: like(t, "Debian12", "app.all 1:2+b~1", "lib.all 1", "pinned.all 2")}, "")
	same(t, "dropped versions", r.Problem()+h.sh(debList), patched)
	contains(t, states(r), "Missing app.all 1:2+b~1 -> 1:3") // by the current index

	wantUnknown(t, run(patchspec.Scan, "replay"), "via replay: it sent an index of")
	sources("other", peer.Path("/key.asc"))
	wantUnknown(t, run(patchspec.Scan, "gateway"), "via gateway: it does not have the repository")

	h.signingKey()
	sources("main-security", h.Path("/key.asc"))
	wantUnknown(t, run(patchspec.Install, "gateway"), "via gateway: its indexes failed verification", "not signed")
	same(t, "with another key", h.sh(debList), patched)
	same(t, "old versions with another key", importUnverified(h), 0)

	peer.publish("main-security", "Label: New\n", "app 1:3")
	peer.sh(sign)
	wantUnknown(t, run(patchspec.Scan, "gateway"), "to accept this change, remove "+pkgmanager.SharedIndexes, "Label")
	peer.sh("rm -r ." + pkgmanager.SharedIndexes)
	sources("main-security", peer.Path("/key.asc"))
	same(t, "the peer after accepting it", run(patchspec.Scan, "gateway").Via, "gateway")

	peer.sh("rm -r mirror")
	r = run(patchspec.Scan, "gateway")
	if wantUnknown(t, r, "via gateway: on the peer: apt-get:"); strings.Contains(r.Doubt(), "secret") {
		t.Errorf("the peer revealed credentials: %s", r.Doubt())
	}
}

// importUnverified counts the versions that an old index adds although it fails verification.
func importUnverified(h *aptHost) int {
	ctx, w := h.t.Context(), &worker{tools: h.Tools, agent: h.agent, order: Order{Via: viaGateway}}
	_, err := w.usePeers()
	testcheck.NoError(h.t, err)
	v, wanted := w.manager.(*viaPeers), map[patchspec.Target]bool{{Name: "lib", Arch: "all", Version: "1"}: true}
	index, err := v.index(ctx, "gateway", "lib.all 1")
	testcheck.NoError(h.t, err)
	contains(h.t, fmt.Sprint(v.sharer.ImportOld(ctx, v.getter(ctx, "gateway", index), wanted)), "not signed")
	found, err := v.sharer.Locate(ctx, wanted)
	testcheck.NoError(h.t, err)
	return len(found)
}

func TestViaDnf(t *testing.T) {
	testcheck.Longest(t)
	t.Parallel()
	newTestHost(t, "", "gpg", "rpmsign")
	plugins := pkgtool.MatchingFiles(os.Getenv("DNF_PLUGINS_ROOT") + "/usr/lib/python3*/*-packages/dnf-plugins/download.py")
	if len(plugins) == 0 {
		t.Skip("set DNF_PLUGINS_ROOT to an unpacked dnf-plugins-core; on Debian, installing it removes zypper")
	}
	peer := newRPMHost(t, rockyLinux, `updates app 2-1; Requires: lib
		updates lib 1-1
		next app 3-1; fix Important CVE-2026-1
		next lib 2-1`)
	peer.Env = append(peer.Env, "PYTHONPATH="+filepath.Dir(filepath.Dir(plugins[0])))
	h := newRPMHost(t, rockyLinux, "host app 1-1")
	h.usePeer(peer.testHost)
	peer.signingKey()
	peer.repo("updates", "updates", "repo_gpgcheck=1\ngpgkey=file://"+peer.Path("/key.asc"))
	peer.sh(`mkdir plugins; cp ` + plugins[0] + ` plugins; rm etc/yum.repos.d/next.repo; cp -r etc/yum.repos.d ` + h.Path("/etc") + `
		rpmsign -D '_gpg_name test@example.org' -D "__gpg $(command -v gpg)" --addsign srv/updates/*.rpm; createrepo_c -q srv/updates
		for file in srv/*/repodata/repomd.xml; do gpg -a --detach-sign $file; done`)
	h.sh("echo proxy=http://127.0.0.1:1 >>etc/dnf/dnf.conf") // h cannot reach the mirror

	// The peer downloads two packages for another host, and then the repository drops them.
	for _, pkg := range []patchspec.Target{{Name: "app", Arch: patchspec.NoArch, Version: "2-1"}, {Name: "lib", Arch: patchspec.NoArch, Version: "1-1"}} {
		digest := fleet.Sum(pkgtool.ReadSmall(peer.Path("/srv/updates/" + pkgmanager.RPMLabel(pkg) + ".rpm")))
		_, err := h.agent.peers(t.Context(), "gateway", pkgshare.Request{Package: pkg.Line(), Digest: digest})
		testcheck.NoError(t, err)
	}
	peer.sh("rm -r srv/updates; mv srv/next srv/updates")
	const list, patched = "rpm -q app lib || true", "app-2-1.noarch\nlib-1-1.noarch"
	r, _ := h.run(Order{Operation: patchspec.Install, Via: viaGateway, Like: like(t, "RockyLinux9.5", "app.noarch 2-1", "lib.noarch 1-1", "release."+h.arch+" 9-1")}, anySecurity)
	same(t, "dropped versions", r.Problem()+h.sh(list), patched)
	contains(t, states(r), "Missing app.noarch 2-1 -> 3-1")
	same(t, "notes, with lib 2-1 pending", strings.Join(r.Notes, "; "), "no advisory lists 1 pending update, which may include security fixes")

	r, _ = h.run(Order{Operation: patchspec.Install, Via: viaGateway}, anySecurity) // despite gpgcheck=0
	contains(t, r.Problem(), "via gateway", "GPG check FAILED")
	same(t, "after an unsigned package", h.sh(list), patched)

	s, err := pkgmanager.OpenSharer(h.Tools, pkgmanager.PeerView)
	testcheck.NoError(t, err)
	err = s.Check(t.Context(), pkgmanager.Location{Target: patchspec.Target{Name: "app", Arch: patchspec.NoArch, Version: "3-1"}, Path: peer.Path("/built/noarch/app-2-1.noarch.rpm")})
	contains(t, fmt.Sprint(err), "contains another package")
}
