package patch

// A host that cannot reach its repositories can patch through peers: other hosts that relay the
// repositories' index files and packages. A snapshot is served in the same way, as a single peer.
//
// Peers are not trusted. The host verifies the indexes, and imports them into a view: a directory
// that the package manager uses instead of its own lists and cache. Each package must then match the
// digest in an index. A repository's current index omits superseded versions, so an undo or --like may
// also need old indexes, which peers keep for the packages that they have downloaded.

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"fleet/node/feature/pkgshare"
	"fleet/node/fleet"
	"fleet/node/lib/private"
	"fleet/node/lib/rmtree"
	"fleet/node/protocol/patchwire"
	"fleet/node/spec/fileset"
	"fleet/node/spec/patchspec"
	"fleet/node/system/digestfile"
	"fleet/node/system/pkgmanager"
	"fleet/node/system/pkgtool"
)

// viaPeers is a manager that gets indexes and packages from peers instead of repositories.
// Its view is on disk, so an installation can continue after a reboot.
type viaPeers struct {
	pkgmanager.Manager // runs on the view

	sharer  pkgmanager.Sharer // verifies files, and imports them into the view
	w       *worker
	peers   []patchwire.Peer
	down    map[patchwire.Peer]error      // peers that were unreachable or sent altered data
	used    map[string]bool               // digests of the index files in the view
	stored  map[patchspec.Target][]string // paths of the packages that were received
	failed  map[patchspec.Target]error    // peers are not asked twice: a failing download can take minutes
	carried map[patchspec.Target]bool     // whether a snapshot has a version

	// leftOut is set if the view is usable, but the last refresh left some repositories out of it.
	leftOut *pkgmanager.LeftOutError
}

const (
	peerIndexes   = pkgmanager.PeerView + "-indexes" // by digest, so that only changed files are sent again
	publishedFile = "published.json"                 // the newest verified date of each index
	maxOldIndexes = 32
)

// usePeers replaces the worker's manager if the order names peers or a snapshot.
func (w *worker) usePeers() (cleanup func(), err error) {
	peers := w.order.Via
	if snapshot := w.order.Snapshot; snapshot != nil {
		w.tools.Snapshot = &pkgtool.SnapshotScope{Created: snapshot.Created, Skip: snapshot.Skip}
		peers = []patchwire.Peer{snapshotPeer(snapshot)}
	}
	if len(peers) == 0 {
		return func() {}, nil
	}

	s, err := pkgmanager.OpenSharer(w.tools, pkgmanager.PeerView)
	if err != nil {
		return nil, err
	}
	v := &viaPeers{
		Manager: s.View(),
		sharer:  s,
		w:       w,
		peers:   peers,
		down:    map[patchwire.Peer]error{},
		used:    map[string]bool{},
		stored:  map[patchspec.Target][]string{},
		failed:  map[patchspec.Target]error{},
		carried: map[patchspec.Target]bool{},
	}
	w.manager = v

	return v.removePackages, nil
}

// removePackages deletes the packages that were received.
func (v *viaPeers) removePackages() {
	for _, paths := range v.stored {
		for _, path := range paths {
			_ = os.Remove(path) //nolint:errcheck // the next refresh removes the whole view
		}
	}
}

// origin returns the words with which a message names a peer, or the snapshot.
func (v *viaPeers) origin(peer string) string {
	if v.w.order.Snapshot != nil {
		return "from " + peer
	}
	return "via " + peer
}

// tryEachPeer calls try for each peer in order, until it succeeds. The failures, each with the peer's
// name, then become notes in the report. If all peers fail, they form the error.
func (v *viaPeers) tryEachPeer(try func(patchwire.Peer) error) error {
	var failures []string
	for _, peer := range v.peers {
		err := v.down[peer]
		if err == nil {
			err = try(peer)
		}
		if err == nil {
			for _, text := range failures {
				v.w.note("%s", text)
			}
			return nil
		}

		if errors.Is(err, pkgshare.ErrUnreachable) || errors.Is(err, digestfile.ErrAltered) {
			v.down[peer] = err // do not ask it again
		}
		if !errors.Is(err, errNoOldIndex) {
			failures = append(failures, fmt.Sprintf("%s: %v", v.origin(peer.String()), err))
		}
	}

	if len(failures) == 0 {
		return errNoOldIndex
	}
	return errors.New(strings.Join(failures, "; "))
}

// errNoOldIndex is not a failure of the peer, so tryEachPeer returns it only if there is no other error.
var errNoOldIndex = errors.New("no peer has downloaded this version")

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

// noPackage is the pkg argument of a request that is not about one package.
const noPackage = ""

// index asks a peer for the index files that list a version, or for its current ones if pkg is empty.
func (v *viaPeers) index(ctx context.Context, peer patchwire.Peer, pkg string) (*pkgshare.Index, error) {
	r, err := v.w.agent.peers(ctx, peer, pkgshare.Request{Package: pkg})
	if err != nil {
		return nil, err
	}
	defer r.Close() //nolint:errcheck // only read
	return pkgshare.ReadIndex(r)
}

// getter returns a function that links the named index file to path, after downloading it if it is
// not cached. The function returns false if the peer has no such file.
func (v *viaPeers) getter(ctx context.Context, peer patchwire.Peer, index *pkgshare.Index) pkgmanager.IndexGetter {
	return func(name, path string) (bool, error) {
		file, ok := index.Find(name)
		if !ok {
			return false, nil
		}

		kept := v.w.tools.Path(peerIndexes + "/" + file.SHA256)
		v.used[file.SHA256] = true
		if err := v.receive(ctx, peer, noPackage, file, kept); err != nil {
			return false, err
		}
		return true, pkgtool.Link(kept, path)
	}
}

// receive stores a file at path, unless it is there already.
func (v *viaPeers) receive(ctx context.Context, peer patchwire.Peer, pkg string, file fileset.File, path string) error {
	if have, err := digestfile.Identify(path); err == nil && have == file {
		return nil
	}

	digest, err := fleet.ParseDigest(file.SHA256)
	if err != nil {
		return errors.New("the repository publishes no SHA-256 for it")
	}
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		return err
	}

	r, err := v.w.agent.peers(ctx, peer, pkgshare.Request{Package: pkg, Digest: digest})
	if err != nil {
		return err
	}
	return errors.Join(digestfile.Save(file, r, path), r.Close())
}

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
