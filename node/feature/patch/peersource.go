package patch

import (
	"context"
	"errors"
	"io"

	"fleet/node/feature/pkgshare"
	"fleet/node/system/pkgmanager"
	"fleet/node/system/pkgtool"
)

// sharedCache has the files that a peer serves.
const sharedCache = "/var/cache/fleet/shared/files"

// peerSource is this host's package manager, when the host is a peer.
type peerSource struct{ tools *pkgtool.Tools }

func newShareServer(t pkgtool.Tools) *pkgshare.Server {
	t.Log = io.Discard
	return pkgshare.NewServer(peerSource{&t}, t.Path(sharedCache))
}

func (p peerSource) Refresh(ctx context.Context) (map[string]string, error) {
	s, err := pkgmanager.OpenSharer(p.tools, pkgmanager.SharedIndexes)
	if err := errors.Join(err, checkDiskSpace()); err != nil {
		return nil, err
	}
	return s.Refresh(ctx)
}

func (p peerSource) Download(ctx context.Context, pkg, dir string) error {
	s, err := pkgmanager.OpenSharer(p.tools, pkgmanager.SharedIndexes)
	if err := errors.Join(err, checkDiskSpace()); err != nil {
		return err
	}
	return s.Download(ctx, pkg, dir)
}
