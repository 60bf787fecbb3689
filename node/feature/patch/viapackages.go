package patch

// This file downloads packages from peers, the hosts that relay them to a host without repository
// access (via.go). Peers are not trusted, so each package must match a verified index. A step is one
// change that the package manager plans, and its target is the package version to install.

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"fleet/node/protocol/patchwire"
	"fleet/node/spec/patchspec"
	"fleet/node/system/pkgmanager"
	"fleet/node/system/pkgtool"
)

// Fetch puts the packages of a request where the package manager finds them.
func (v *viaPeers) Fetch(ctx context.Context, req pkgmanager.InstallRequest) error {
	steps, err := v.Resolve(ctx, req)
	if err != nil {
		return err
	}
	if err := v.Obtain(ctx, steps, req.Downgrade); err != nil {
		return err
	}

	if err := v.Manager.Fetch(ctx, req); err != nil { // dnf checks the signatures here
		peer := cmp.Or(v.w.report.Via, v.peers[0].String())
		return fmt.Errorf("%s: %w", v.origin(peer), v.withMissingKey(ctx, steps, err))
	}
	return nil
}

// withMissingKey adds a KeyError to a failure if the host lacks the key of a step's package. dnf does
// not name that key.
func (v *viaPeers) withMissingKey(ctx context.Context, steps []patchspec.Step, failure error) error {
	for _, s := range steps {
		for _, path := range v.stored[s.Target()] {
			if id := v.sharer.MissingPackageKey(ctx, path); id != "" {
				return fmt.Errorf("%w: %w", &pkgmanager.KeyError{Subject: s.Target().Line(), ID: id}, failure)
			}
		}
	}
	return failure
}

// RepairDatabase wraps the package manager's repair. Once its steps are allowed, and before they
// run, it downloads the packages that they need.
func (v *viaPeers) RepairDatabase(ctx context.Context, allow func([]patchspec.Step) error) error {
	const downgrade = false
	return v.Manager.RepairDatabase(ctx, func(steps []patchspec.Step) error {
		packages, err := v.Installed(ctx)
		if err != nil {
			return err
		}
		if err := allow(steps); err != nil {
			return err
		}

		// The repair also reinstalls each package whose unpacking was interrupted, which steps omits.
		for _, p := range packages {
			if p.Broken == patchspec.CutOff {
				reinstall := []patchspec.Step{{Name: p.ID(), To: p.Version}}
				_ = v.Obtain(ctx, reinstall, downgrade) //nolint:errcheck // the repair may use another version
			}
		}
		return v.Obtain(ctx, steps, downgrade)
	})
}

// Obtain downloads the packages that steps install. For a downgrade, it skips those that are still
// in the host's own package cache.
func (v *viaPeers) Obtain(ctx context.Context, steps []patchspec.Step, downgrade bool) error {
	wanted := map[patchspec.Target]bool{}
	for _, s := range steps {
		t := s.Target()
		if err := v.failed[t]; err != nil {
			return err
		}
		isRemoval := s.To == ""
		if isRemoval || v.stored[t] != nil {
			continue
		}
		if downgrade && pkgmanager.CachedFile(v.w.tools, t) != "" {
			continue
		}
		wanted[t] = true
	}

	locations, err := v.sharer.Locate(ctx, wanted)
	if err != nil {
		return err
	}

	failures := map[patchspec.Target]error{}
	for _, l := range locations { // several repositories can have a version
		failures[l.Target] = v.tryEachPeer(func(peer patchwire.Peer) error { return v.receivePackage(ctx, peer, l) })
		if failures[l.Target] == nil {
			v.stored[l.Target] = append(v.stored[l.Target], l.Path)
		}
	}

	return v.recordAbsent(steps, wanted, failures)
}

// recordAbsent logs each wanted package that was not received, and adds it to v.failed. It returns
// the error of the last one, or nil if all were received.
func (v *viaPeers) recordAbsent(steps []patchspec.Step, wanted map[patchspec.Target]bool, failures map[patchspec.Target]error) error {
	var absent error
	for _, s := range steps {
		if t := s.Target(); wanted[t] && v.stored[t] == nil {
			// The cause continues the sentence "cannot get PACKAGE". A failure starts with its origin.
			cause := cmp.Or(failures[t], errors.New("because no index lists it"))
			absent = pkgmanager.AbsentError{Target: t, Err: fmt.Errorf("cannot get %s %w", t.Line(), cause)}
			v.failed[t] = absent
			fmt.Fprintln(v.w.tools.Log, absent)
		}
	}
	return absent
}

// receivePackage downloads one package from a peer, and checks it.
func (v *viaPeers) receivePackage(ctx context.Context, peer patchwire.Peer, l pkgmanager.Location) error {
	if err := v.receiveListed(ctx, peer, l); err != nil {
		return v.discardUnverified(l, err)
	}
	if err := v.sharer.Check(ctx, l); err != nil {
		return v.discardUnverified(l, err)
	}
	return nil
}

// discardUnverified removes the file of a package that failed with cause, and returns cause. The
// package manager would use any file at that path, and the peer can have put one there as a part
// of the metadata.
func (v *viaPeers) discardUnverified(l pkgmanager.Location, cause error) error {
	if slices.Contains(v.stored[l.Target], l.Path) {
		return cause // an earlier download to this path passed the check
	}
	return errors.Join(cause, pkgtool.RemoveIfExists(l.Path))
}
