package patch

// This file imports repository indexes from peers, the hosts that relay them to a host without
// repository access (via.go). Verified indexes go into the view, a directory that the package manager
// uses instead of its own lists. Peers also keep old indexes, which list superseded versions.

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"time"

	"fleet/node/lib/private"
	"fleet/node/lib/rmtree"
	"fleet/node/protocol/patchwire"
	"fleet/node/spec/patchspec"
	"fleet/node/system/pkgmanager"
	"fleet/node/system/pkgtool"
)

// UpdateLists replaces the view with the indexes of the first peer that supplies valid ones. If only a
// part of a snapshot is usable, it keeps that part, and returns a pkgmanager.LeftOutError.
func (v *viaPeers) UpdateLists(ctx context.Context) error {
	v.leftOut = nil
	if s := v.w.order.Snapshot; s != nil && s.Problem != "" {
		return errors.Join(errors.New(s.Problem), v.removeView())
	}

	err := v.tryEachPeer(func(peer patchwire.Peer) error { return v.importFrom(ctx, peer) })
	needsOldVersions := v.w.like != nil || len(v.w.order.Undo) > 0
	if err == nil && needsOldVersions {
		err = v.addOldVersions(ctx)
	}

	// Remove outdated index files. If no peer listed any, keep them all for the next attempt.
	for _, path := range pkgtool.MatchingFiles(v.w.tools.Path(peerIndexes + "/*")) {
		if len(v.used) > 0 && !v.used[filepath.Base(path)] {
			err = errors.Join(err, os.Remove(path))
		}
	}
	if err == nil && v.leftOut != nil {
		return fmt.Errorf("%s: %w", v.peers[0], v.leftOut)
	}
	return err
}

func (v *viaPeers) removeView() error { return rmtree.All(v.w.tools.Path(pkgmanager.PeerView)) }

// importFrom replaces the view with a peer's current indexes. A failure leaves no view, so that
// a scan cannot use outdated or rejected indexes.
func (v *viaPeers) importFrom(ctx context.Context, peer patchwire.Peer) error {
	index, err := v.index(ctx, peer, noPackage)
	if err := errors.Join(err, v.removeView()); err != nil {
		return err
	}
	dates, err := v.sharer.ImportCurrent(ctx, v.getter(ctx, peer, index))
	if leftOut, ok := errors.AsType[*pkgmanager.LeftOutError](err); ok {
		v.leftOut = leftOut
		return nil
	}
	if err != nil {
		return errors.Join(err, v.removeView())
	}

	if v.w.order.Snapshot != nil {
		return nil // an operator has chosen the snapshot, however old
	}
	if err := v.checkDates(dates); err != nil {
		return errors.Join(err, v.removeView())
	}
	v.w.report.Via = peer.String()
	return nil
}

// checkDates rejects an index that is older than one that this host has verified before.
func (v *viaPeers) checkDates(dates map[string]time.Time) error {
	path := filepath.Join(v.w.order.Dir, publishedFile)
	newest := map[string]time.Time{}
	if b := pkgtool.ReadSmall(path); len(b) > 0 {
		if err := json.Unmarshal(b, &newest); err != nil {
			return fmt.Errorf("%s: %w", path, err)
		}
	}

	for name, date := range dates {
		if date.Before(newest[name]) {
			return fmt.Errorf("it sent an index of %s, but this host has seen one of %s; if the repository was rolled back, remove %s",
				date.UTC().Format(time.RFC3339), newest[name].UTC().Format(time.RFC3339), path)
		}
	}

	// Keep the dates of absent indexes, or a peer could omit one now and send an old one later.
	maps.Copy(newest, dates)
	b, err := json.Marshal(newest)
	if err != nil {
		return err
	}
	return private.Replace(path, b, 0o600)
}

// addOldVersions imports old indexes for the versions that an undo or the reference hosts of --like
// need, and that the current indexes no longer list.
func (v *viaPeers) addOldVersions(ctx context.Context) error {
	packages, err := v.Installed(ctx)
	if err != nil {
		return err
	}

	needed := v.w.earlierVersions()
	if v.w.like != nil {
		needed = v.w.like.Absent(packages)
	}
	missing := map[patchspec.Target]bool{} // the needed versions that the view does not list yet
	for _, t := range needed {
		missing[t] = true
	}

	if err := v.dropLocated(ctx, missing); err != nil {
		return err
	}

	imported := map[string]bool{}
	for _, t := range needed {
		if !missing[t] || len(imported) >= maxOldIndexes {
			continue
		}

		// A failure is only noted, because it affects only the patches that need this version.
		err := v.tryEachPeer(func(peer patchwire.Peer) error { return v.importOldIndex(ctx, peer, t, imported, missing) })
		if err != nil && missing[t] && !errors.Is(err, errNoOldIndex) {
			v.w.note("cannot use an earlier index %v", err)
		}
	}
	return context.Cause(ctx)
}

// importOldIndex imports the index in which a peer found t, and records it in imported, so that it
// is tried only once. The index can supply other versions too, and all are deleted from missing.
func (v *viaPeers) importOldIndex(
	ctx context.Context, peer patchwire.Peer, t patchspec.Target, imported map[string]bool, missing map[patchspec.Target]bool,
) error {
	index, err := v.index(ctx, peer, t.Line())
	if err != nil {
		return err
	}
	id := fmt.Sprint(peer, index.Files)
	if len(index.Files) == 0 || imported[id] {
		return errNoOldIndex
	}
	imported[id] = true

	// An import that fails can still have added some versions.
	importErr := v.sharer.ImportOld(ctx, v.getter(ctx, peer, index), missing)
	return errors.Join(importErr, v.dropLocated(ctx, missing))
}

// dropLocated deletes the versions that the view now lists from missing.
func (v *viaPeers) dropLocated(ctx context.Context, missing map[patchspec.Target]bool) error {
	locations, err := v.sharer.Locate(ctx, missing)
	for _, l := range locations {
		delete(missing, l.Target)
	}
	return err
}
