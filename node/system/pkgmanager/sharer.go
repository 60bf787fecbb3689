package pkgmanager

import (
	"context"
	"errors"
	"fmt"
	"time"

	"fleet/node/spec/exportspec"
	"fleet/node/spec/fileset"
	"fleet/node/spec/patchspec"
	"fleet/node/system/pkgtool"
)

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
	// was published. For a snapshot, the dates can be missing, and the error can be a LeftOutError.
	ImportCurrent(ctx context.Context, get IndexGetter) (map[string]time.Time, error)

	// ImportOld verifies earlier indexes, and adds the wanted versions in them to the view.
	ImportOld(ctx context.Context, get IndexGetter, wanted map[patchspec.Target]bool) error

	// Locate finds versions in the imported indexes.
	Locate(ctx context.Context, wanted map[patchspec.Target]bool) ([]Location, error)

	// Check inspects a package whose digest matches the index.
	Check(ctx context.Context, l Location) error

	// MissingPackageKey returns the ID of the key that signed a package file if the host lacks it, or "".
	MissingPackageKey(ctx context.Context, path string) string

	// describe adds the host's sources and packages to its part of a request.
	describe(ctx context.Context, d *exportspec.Description) error

	// ViewTools returns the tools whose options select the view.
	ViewTools() *pkgtool.Tools
}

// IndexGetter stores a peer's index file at path. It reports false if the peer has none.
type IndexGetter func(name, path string) (bool, error)

// Location is a package, and the path at which the package manager expects it.
type Location struct {
	patchspec.Target
	File fileset.File
	Path string

	Checksum Checksum // set instead of File.SHA256 if the index has only another algorithm

	built int64 // Unix time; rpm only
}

// OpenSharer returns the sharer for the host's package manager, working in dir.
func OpenSharer(host *pkgtool.Tools, dir string) (Sharer, error) {
	t := *host // it gets options of its own

	// Look up host.Log for each write, because a transaction replaces it to watch the output.
	t.Log = pkgtool.WriterFunc(func(b []byte) (int, error) { return host.Log.Write(b) })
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

func notOnPeer(t *pkgtool.Tools, repository string) error {
	if t.Snapshot != nil {
		return notInSnapshotError{repository}
	}
	return fmt.Errorf("it does not have the repository %s; configure it there as on this host", repository)
}
