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

const (
	sharedCache   = "/var/cache/fleet/shared/files"   // what a peer serves
	sharedIndexes = "/var/cache/fleet/shared/indexes" // the peer's package manager indexes
	peerView      = "/var/cache/fleet/via"            // what a host received from peers
)

// sharer is the half of package sharing that depends on the package manager. It works in a
// directory of its own, and leaves the host's lists and configuration alone.
type sharer interface {
	pkgshare.Source

	// view returns the manager that uses the imported indexes.
	view() manager

	// importCurrent has the package manager verify a peer's indexes, and returns when each
	// was published.
	importCurrent(ctx context.Context, get indexGetter) (map[string]time.Time, error)

	// importOld verifies earlier indexes, and adds the wanted versions in them to the view.
	importOld(ctx context.Context, get indexGetter, wanted map[target]bool) error

	// locate finds versions in the imported indexes.
	locate(ctx context.Context, wanted map[target]bool) ([]location, error)

	// check inspects a package whose digest matches the index.
	check(ctx context.Context, l location) error

	// describe adds the host's sources and packages to its part of a request.
	describe(ctx context.Context, d *Description) error

	// toolbox returns the tools whose options select the view.
	toolbox() *tools
}

// indexGetter stores a peer's index file at path. It reports false if the peer has none.
type indexGetter func(name, path string) (bool, error)

// location is a package, and the path at which the package manager expects it.
type location struct {
	target
	file fileset.File
	path string
}

// sharerOf returns the sharer for the host's package manager, working in dir.
func sharerOf(host *tools, dir string) (sharer, error) {
	t := *host // it gets options of its own

	// Look up host.log for each write, because a transaction replaces it to watch the output.
	t.log = writerFunc(func(b []byte) (int, error) { return host.log.Write(b) })
	m, release, err := managerOf(&t)
	if err != nil {
		return nil, err
	}

	switch m := m.(type) {
	case *apt:
		return newAptSharer(m, t.path(dir)), nil
	case *rpm:
		if d, ok := m.frontend.(*dnf); ok {
			_, product := release.system()
			d.cache = dir + "/cache"
			return &dnfSharer{dnf: d, manager: m, dir: t.path(dir), product: product}, nil
		}
	}
	return nil, errors.New("--via, snapshots and bundles support only apt and dnf")
}

// peerSource is this host's package manager, when the host is a peer.
type peerSource struct{ *tools }

func newShareServer(t tools) *pkgshare.Server {
	t.log = io.Discard
	return pkgshare.NewServer(peerSource{&t}, t.path(sharedCache))
}

func (p peerSource) Refresh(ctx context.Context) (map[string]string, error) {
	s, err := sharerOf(p.tools, sharedIndexes)
	if err := errors.Join(err, checkDiskSpace()); err != nil {
		return nil, err
	}
	return s.Refresh(ctx)
}

func (p peerSource) Download(ctx context.Context, pkg, dir string) error {
	s, err := sharerOf(p.tools, sharedIndexes)
	if err := errors.Join(err, checkDiskSpace()); err != nil {
		return err
	}
	return s.Download(ctx, pkg, dir)
}

func (t *tools) notOnPeer(repository string) error {
	if t.snapshot != nil {
		return fmt.Errorf("it does not have the repository %s; include this host in the next bundle or snapshot", repository)
	}
	return fmt.Errorf("it does not have the repository %s; configure it there as on this host", repository)
}
