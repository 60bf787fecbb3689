package upgradestep

import (
	"errors"
	"io"
	"io/fs"
	"os"

	"fleet/node/feature/upgrade"
	"fleet/node/fleet"
)

// OpenInstalled opens the running binary, or the one that the last upgrade replaced. It fails with
// fleet.NotFound if neither has the digest.
func (u *Upgrader) OpenInstalled(digest fleet.Digest) (io.ReadCloser, error) {
	if digest == u.Digest() {
		return u.openRunning()
	}

	notFound := fleet.Errorf(fleet.NotFound, "binary %s not found on %s", digest, u.host.ID())
	last, err := upgrade.Load(u.cfg.DataDir)
	if err != nil {
		return nil, err
	}
	if last == nil || last.From.Digest != digest.String() {
		return nil, notFound
	}

	previous, err := os.Open(last.Previous)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, notFound
	}
	return previous, err
}

func (u *Upgrader) openRunning() (io.ReadCloser, error) {
	if u.cfg.Path != "" {
		return os.Open(u.cfg.Path)
	}
	path, err := ownBinaryPath()
	if err != nil {
		return nil, err
	}
	return os.Open(path)
}
