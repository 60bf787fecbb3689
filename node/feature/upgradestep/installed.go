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
func (p *Program) OpenInstalled(digest fleet.Digest) (io.ReadCloser, error) {
	if digest == p.Digest() {
		return p.openRunning()
	}

	notFound := fleet.Errorf(fleet.NotFound, "binary %s not found on %s", digest, p.host.ID())
	last, err := upgrade.Load(p.cfg.DataDir)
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

func (p *Program) openRunning() (io.ReadCloser, error) {
	if p.cfg.Path != "" {
		return os.Open(p.cfg.Path)
	}
	path, err := ownBinaryPath()
	if err != nil {
		return nil, err
	}
	return os.Open(path)
}
