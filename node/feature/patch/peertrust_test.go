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
	"fleet/node/spec/patchspec"
	"fleet/node/system/pkgmanager"
	"fleet/node/system/pkgtool"
)

// indexesIn serves the files in some directories, whichever repository the host asks for.
func indexesIn(dirs ...string) pkgmanager.IndexGetter {
	return func(name, path string) (bool, error) {
		base := name[strings.LastIndexAny(name, "_ ")+1:]
		for _, dir := range dirs {
			if found := pkgtool.MatchingFiles(dir + "/" + base); len(found) > 0 {
				return true, pkgtool.Link(found[0], path)
			}
		}
		return false, nil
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
	h.write("/etc/apt/sources.list", fmt.Sprintf("deb [arch=amd64 signed-by=%s] copy:%s main main\n", h.Path("/key.asc"), h.Path("/mirror")))

	s, err := pkgmanager.OpenSharer(h.Tools, pkgmanager.PeerView)
	testcheck.NoError(t, err)
	proposed := indexesIn(h.Path("/mirror/dists/proposed"), h.Path("/mirror/dists/proposed/main/binary-amd64"))
	wanted := map[patchspec.Target]bool{{Name: "app", Arch: "all", Version: "2"}: true}

	const rejection = `its index for the suite main is that of "proposed"`
	_, err = s.ImportCurrent(t.Context(), proposed)
	contains(t, fmt.Sprint(err), rejection)
	contains(t, fmt.Sprint(s.ImportOld(t.Context(), proposed, wanted)), rejection)

	found, err := s.Locate(t.Context(), wanted)
	testcheck.NoError(t, err)
	same(t, "versions from the other suite", len(found), 0)

	h.write("/etc/apt/apt.conf.d/suite", `Fleet::Suite::main "proposed";`+"\n")
	_, err = s.ImportCurrent(t.Context(), proposed)
	testcheck.NoError(t, err)
}

func TestEarlierDnfIndexesKeepSignatureCheck(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	newTestHost(t, "", "gpg")
	h := newRPMHost(t, rockyLinux, "updates app 3-1\nearlier app 2-1")
	h.signingKey()
	h.repo("updates", "updates", "repo_gpgcheck=1\ngpgkey=file://"+h.Path("/key.asc"))
	h.sh(`cat etc/yum.repos.d/updates.repo >>etc/dnf/dnf.conf; rm etc/yum.repos.d/*
		gpg -a --detach-sign srv/updates/repodata/repomd.xml`)

	s, err := pkgmanager.OpenSharer(h.Tools, pkgmanager.PeerView)
	testcheck.NoError(t, err)
	_, err = s.ImportCurrent(t.Context(), indexesIn(h.Path("/srv/updates/repodata")))
	testcheck.NoError(t, err)

	earlier := indexesIn(h.Path("/srv/earlier/repodata"))
	wanted := map[patchspec.Target]bool{{Name: "app", Arch: patchspec.NoArch, Version: "2-1"}: true}
	contains(t, fmt.Sprint(s.ImportOld(t.Context(), earlier, wanted)), "failed verification")

	h.sh("gpg -a --detach-sign srv/earlier/repodata/repomd.xml")
	testcheck.NoError(t, s.ImportOld(t.Context(), earlier, wanted))

	// The check also stays on if dnf has it from a file that fleet does not read.
	h.write("/etc/dnf/dnf.conf", "")
	s.View()
	contains(t, fmt.Sprint(s.ViewTools().Options["dnf"]), "-fleet-old-1.repo_gpgcheck=1")
}

// oneLocation is a sharer whose indexes have one package.
type oneLocation struct {
	pkgmanager.Sharer
	at pkgmanager.Location
}

func (s oneLocation) Locate(context.Context, map[patchspec.Target]bool) ([]pkgmanager.Location, error) {
	return []pkgmanager.Location{s.at}, nil
}

// A peer can send an older rpm as a part of the metadata, and then withhold the requested one.
func TestFailedDownloadRemovesLeftoverPackage(t *testing.T) {
	h := newTestHost(t, rockyLinux)
	h.write("/repo/app.rpm", "older")
	h.agent.peers = func(context.Context, patchwire.Peer, pkgshare.Request) (io.ReadCloser, error) {
		return nil, errors.New("withheld")
	}

	app := pkgmanager.Location{
		Target: patchspec.Target{Name: "app", Arch: patchspec.NoArch, Version: "2-1"},
		File:   fileset.File{SHA256: fleet.Sum([]byte("newer")).String(), Size: 5},
		Path:   h.Path("/repo/app.rpm"),
	}
	v := &viaPeers{sharer: oneLocation{at: app}, w: &worker{tools: h.Tools, agent: h.agent}, peers: viaGateway, failed: map[patchspec.Target]error{}}
	contains(t, fmt.Sprint(v.Obtain(t.Context(), []patchspec.Step{{Name: app.ID(), To: app.Version}}, false)), "withheld")

	if _, err := os.Stat(app.Path); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("dnf would still find the peer's file: %v", err)
	}
}
