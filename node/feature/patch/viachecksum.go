package patch

import (
	"context"
	"errors"
	"os"

	"fleet/node/protocol/patchwire"
	"fleet/node/system/digestfile"
	"fleet/node/system/pkgmanager"
)

// receiveListed stores a package at l.Path, if it has the digest that the vendor's index lists.
func (v *viaPeers) receiveListed(ctx context.Context, peer patchwire.Peer, l pkgmanager.Location) error {
	if l.Checksum == "" {
		return v.receive(ctx, peer, l.Line(), l.File, l.Path)
	}

	// Files are requested by SHA-256, which a snapshot lists for each other checksum.
	index, err := v.index(ctx, peer, l.Line())
	if err != nil {
		return err
	}
	file, ok := index.Find(l.Checksum.IndexName())
	if !ok {
		return errors.New("the repository publishes no SHA-256 for it, so it requires a snapshot that has this build")
	}
	if file.Size != l.File.Size {
		return digestfile.ErrAltered
	}

	// The peer chose that SHA-256, so the package manager must not find the file yet.
	unverified := l.Path + ".unverified"
	defer os.Remove(unverified) //nolint:errcheck // absent after the rename
	if err := v.receive(ctx, peer, l.Line(), file, unverified); err != nil {
		return err
	}

	matches, err := l.Checksum.Matches(unverified)
	if err != nil {
		return err
	}
	if !matches {
		return digestfile.ErrAltered
	}
	return os.Rename(unverified, l.Path)
}
