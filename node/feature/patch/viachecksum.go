package patch

import (
	"context"
	"errors"
	"os"

	"fleet/node/protocol/patchwire"
	"fleet/node/system/digestfile"
	"fleet/node/system/pkgmanager"
)

// receiveListed downloads a package from a peer to l.Path, and verifies it against the digest in the
// vendor's repository index.
//
// Peers serve files by SHA-256. Most vendors list that digest, so the download itself verifies the
// file. If the vendor uses another algorithm, its digest is in l.Checksum. The peer must then supply
// the SHA-256, and the downloaded file needs a second check, against the vendor's digest.
func (v *viaPeers) receiveListed(ctx context.Context, peer patchwire.Peer, l pkgmanager.Location) error {
	if l.Checksum == "" {
		return v.receive(ctx, peer, l.Line(), l.File, l.Path)
	}

	// The index of a repository snapshot maps each such checksum to the file's SHA-256.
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

	// The peer could have supplied the SHA-256 of any file. Use a temporary name, so that the
	// package manager cannot find the file before it is verified.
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
