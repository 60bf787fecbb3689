package filestore

// This file decides which stored files a backup can include, and what to do about those that are lost.

import (
	"context"
	"errors"
	"io"
	"slices"

	"fleet/node/fleet"
	"fleet/node/peer/rpc"
	"fleet/node/spec/definition"
	"fleet/raftfsm/state"
)

// IsBackedUp reports whether a backup with files includes those of a definition type. It omits
// snapshots, which can be as large as a distribution, and can be stored on hosts other than the voters.
func IsBackedUp(typ string) bool { return definition.Of(typ).HasFiles && typ != fleet.SnapshotType }

// SetsToBackUp lists the sets that a backup with files includes.
func SetsToBackUp(store *state.Store) []rpc.StoredSet {
	return slices.DeleteFunc(Sets(store), func(set rpc.StoredSet) bool { return !IsBackedUp(set.Type) })
}

// StoreAgain returns the advice for a definition of a type whose files are lost.
func StoreAgain(typ string) string {
	switch typ {
	case fleet.PackageType:
		return "store it again with fleet package put and its original folder"
	case fleet.HardeningContentType:
		return "store it again with fleet hardening content put"
	case fleet.AdvisoriesType:
		return "import it again with fleet cve import or fleet bundle import"
	}
	return "import the bundle that carried it again, or a new one with --full"
}

// Copy writes a file from the first host that has it. The caller must verify the content. It can
// try again after a mismatch, because a store removes a copy that it finds damaged.
func (f *Fetcher) Copy(ctx context.Context, digest fleet.Digest, to io.Writer) error {
	var written int64
	return f.Fetch(ctx, digest, func(r io.Reader) (err error) {
		if written > 0 {
			return errors.New("the transfer was interrupted") // another host's copy cannot be appended
		}
		written, err = io.Copy(to, r)
		return err
	})
}
