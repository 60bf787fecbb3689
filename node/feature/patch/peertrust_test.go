package patch

// A peer chooses which of a vendor's files it sends, and under which names.

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"strings"
	"testing"

	"fleet/node/feature/pkgshare"
	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/protocol/patchwire"
	"fleet/node/spec/fileset"
)

// indexesIn serves the files in some directories, whichever repository the host asks for.
func indexesIn(dirs ...string) indexGetter {
	return func(name, path string) (bool, error) {
		base := name[strings.LastIndexAny(name, "_ ")+1:]
		for _, dir := range dirs {
			if found := matchingFiles(dir + "/" + base); len(found) > 0 {
				return true, link(found[0], path)
			}
		}
		return false, nil
	}
}

func TestIsReleaseOf(t *testing.T) {
	for _, c := range []struct {
		source, suite, codename string
		want                    bool
	}{
		{"bookworm", "stable", "bookworm", true},
		{"stable-security", "stable-security", "bookworm-security", true},
		{"noble-security", "noble-security", "noble", true},
		{"buster/updates", "oldstable", "buster", true},
		{"any", "", "", true},

		{"bookworm", "unstable", "sid", false},
		{"bookworm-security", "stable", "bookworm", false},
		{"noble", "noble-proposed", "noble", false},
	} {
		same(t, fmt.Sprint(c), isReleaseOf(texts{"Suite": c.suite, "Codename": c.codename}, c.source), c.want)
	}
}

func TestAptRejectsAnotherSuite(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	newTestHost(t, "", "gpg", "gpgv")
	h := newAptHost(t, "app 1")
	h.signingKey()
	h.publish("proposed", "", "app 2")
	h.sh("rm etc/apt/sources.list.d/*; cd mirror/dists/proposed; gpg --clearsign -o InRelease Release")
	h.write("/etc/apt/sources.list", fmt.Sprintf("deb [arch=amd64 signed-by=%s] copy:%s main main\n", h.path("/key.asc"), h.path("/mirror")))

	s, err := sharerOf(h.tools, peerView)
	testcheck.NoError(t, err)
	proposed := indexesIn(h.path("/mirror/dists/proposed"), h.path("/mirror/dists/proposed/main/binary-amd64"))
	wanted := map[target]bool{{"app", "all", "2"}: true}

	const rejection = `its index for the suite main is that of "proposed"`
	_, err = s.importCurrent(t.Context(), proposed)
	contains(t, fmt.Sprint(err), rejection)
	contains(t, fmt.Sprint(s.importOld(t.Context(), proposed, wanted)), rejection)

	found, err := s.locate(t.Context(), wanted)
	testcheck.NoError(t, err)
	same(t, "versions from the other suite", len(found), 0)

	h.write("/etc/apt/apt.conf.d/suite", `Fleet::Suite::main "proposed";`+"\n")
	_, err = s.importCurrent(t.Context(), proposed)
	testcheck.NoError(t, err)
}

func TestEarlierDnfIndexesKeepSignatureCheck(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	newTestHost(t, "", "gpg")
	h := newRPMHost(t, rockyLinux, "updates app 3-1\nearlier app 2-1")
	h.signingKey()
	h.repo("updates", "updates", "repo_gpgcheck=1\ngpgkey=file://"+h.path("/key.asc"))
	h.sh(`cat etc/yum.repos.d/updates.repo >>etc/dnf/dnf.conf; rm etc/yum.repos.d/*
		gpg -a --detach-sign srv/updates/repodata/repomd.xml`)

	s, err := sharerOf(h.tools, peerView)
	testcheck.NoError(t, err)
	_, err = s.importCurrent(t.Context(), indexesIn(h.path("/srv/updates/repodata")))
	testcheck.NoError(t, err)

	earlier := indexesIn(h.path("/srv/earlier/repodata"))
	wanted := map[target]bool{{"app", noarch, "2-1"}: true}
	contains(t, fmt.Sprint(s.importOld(t.Context(), earlier, wanted)), "failed verification")

	h.sh("gpg -a --detach-sign srv/earlier/repodata/repomd.xml")
	testcheck.NoError(t, s.importOld(t.Context(), earlier, wanted))

	// The check also stays on if dnf has it from a file that fleet does not read.
	h.write("/etc/dnf/dnf.conf", "")
	s.view()
	contains(t, fmt.Sprint(s.toolbox().options["dnf"]), oldRepo+"1.repo_gpgcheck=1")
}

// oneLocation is a sharer whose indexes have one package.
type oneLocation struct {
	sharer
	at location
}

func (s oneLocation) locate(context.Context, map[target]bool) ([]location, error) {
	return []location{s.at}, nil
}

// A peer can send an older rpm as a part of the metadata, and then withhold the requested one.
func TestFailedDownloadRemovesLeftoverPackage(t *testing.T) {
	h := newTestHost(t, rockyLinux)
	h.write("/repo/app.rpm", "older")
	h.peers = func(context.Context, patchwire.Peer, pkgshare.Request) (io.ReadCloser, error) {
		return nil, errors.New("withheld")
	}

	app := location{target{"app", noarch, "2-1"}, fileset.File{SHA256: fleet.Sum([]byte("newer")).String(), Size: 5}, h.path("/repo/app.rpm")}
	v := &viaPeers{sharer: oneLocation{at: app}, w: &worker{tools: h.tools}, peers: viaGateway, failed: map[target]error{}}
	contains(t, fmt.Sprint(v.obtain(t.Context(), []Step{{Name: app.id(), To: app.version}}, false)), "withheld")

	if _, err := os.Stat(app.path); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("dnf would still find the peer's file: %v", err)
	}
}
