package patch

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"fleet/node/feature/pkgshare"
	"fleet/node/spec/fileset"
)

// sharedCache has the files that a peer serves.
const sharedCache = "/var/cache/fleet/shared/files"

// Directories of a Sharer.
const (
	SharedIndexes = "/var/cache/fleet/shared/indexes" // the peer's package manager indexes
	PeerView      = "/var/cache/fleet/via"            // what a host received from peers
)

// Sharer is the half of package sharing that depends on the package manager. It works in a
// directory of its own, and leaves the host's lists and configuration alone.
type Sharer interface {
	// Refresh downloads the indexes on a peer, and returns their paths by names that all hosts
	// with the same repository agree on.
	Refresh(ctx context.Context) (map[string]string, error)

	// Download stores the package "name.arch version" in an empty directory on a peer.
	Download(ctx context.Context, pkg, dir string) error

	// View returns the manager that uses the imported indexes.
	View() Manager

	// ImportCurrent has the package manager verify a peer's indexes, and returns when each
	// was published.
	ImportCurrent(ctx context.Context, get IndexGetter) (map[string]time.Time, error)

	// ImportOld verifies earlier indexes, and adds the wanted versions in them to the view.
	ImportOld(ctx context.Context, get IndexGetter, wanted map[Target]bool) error

	// Locate finds versions in the imported indexes.
	Locate(ctx context.Context, wanted map[Target]bool) ([]Location, error)

	// Check inspects a package whose digest matches the index.
	Check(ctx context.Context, l Location) error

	// describe adds the host's sources and packages to its part of a request.
	describe(ctx context.Context, d *Description) error

	// ViewTools returns the tools whose options select the view.
	ViewTools() *Tools
}

// IndexGetter stores a peer's index file at path. It reports false if the peer has none.
type IndexGetter func(name, path string) (bool, error)

// Location is a package, and the path at which the package manager expects it.
type Location struct {
	Target
	File fileset.File
	Path string
}

// OpenSharer returns the sharer for the host's package manager, working in dir.
func OpenSharer(host *Tools, dir string) (Sharer, error) {
	t := *host // it gets options of its own

	// Look up host.log for each write, because a transaction replaces it to watch the output.
	t.Log = WriterFunc(func(b []byte) (int, error) { return host.Log.Write(b) })
	m, release, err := Open(&t)
	if err != nil {
		return nil, err
	}

	switch m := m.(type) {
	case *apt:
		return newAptSharer(m, t.Path(dir)), nil
	case *rpm:
		if d, ok := m.frontend.(*dnf); ok {
			_, product := release.System()
			d.cache = dir + "/cache"
			return &dnfSharer{dnf: d, manager: m, dir: t.Path(dir), product: product}, nil
		}
	}
	return nil, errors.New("--via, snapshots and bundles support only apt and dnf")
}

// peerSource is this host's package manager, when the host is a peer.
type peerSource struct{ tools *Tools }

func newShareServer(t Tools) *pkgshare.Server {
	t.Log = io.Discard
	return pkgshare.NewServer(peerSource{&t}, t.Path(sharedCache))
}

func (p peerSource) Refresh(ctx context.Context) (map[string]string, error) {
	s, err := OpenSharer(p.tools, SharedIndexes)
	if err := errors.Join(err, checkDiskSpace()); err != nil {
		return nil, err
	}
	return s.Refresh(ctx)
}

func (p peerSource) Download(ctx context.Context, pkg, dir string) error {
	s, err := OpenSharer(p.tools, SharedIndexes)
	if err := errors.Join(err, checkDiskSpace()); err != nil {
		return err
	}
	return s.Download(ctx, pkg, dir)
}

func notOnPeer(t *Tools, repository string) error {
	if t.Snapshot != nil {
		return fmt.Errorf("it does not have the repository %s; include this host in the next bundle or snapshot", repository)
	}
	return fmt.Errorf("it does not have the repository %s; configure it there as on this host", repository)
}
