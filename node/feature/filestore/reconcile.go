package filestore

// A store keeps sets of files, such as a snapshot's packages. Each file is named by its SHA-256, and
// a manifest lists the files of a set. Definitions in the fleet's state name the sets and their stores.
//
// Each pass asks the voters for those sets, fetches the files that this host lacks (repair), and
// removes those that it no longer needs (sweep).
//
// A set without a definition is not always garbage, so each set on this host has a marker file. It
// contains "pending" during an upload, which precedes the definition. Later it contains the epoch in
// which the set was last defined. Restoring a backup starts a new epoch, so the marker distinguishes a
// deleted definition from one that a restore has lost.

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/sleep"
	"fleet/node/lib/wire"
	"fleet/node/peer/rpc"
	"fleet/node/spec/fileset"
)

const (
	askEvery    = time.Minute
	minPause    = 2 * time.Second
	checkEvery  = time.Hour      // how often to check that the files exist, if nothing is known to have changed
	verifyEvery = 24 * time.Hour // how often to read the files and verify their content

	keepPending      = 24 * time.Hour      // files that no definition has named yet
	keepAfterRestore = 30 * 24 * time.Hour // files whose definition a restore has lost
)

// Run repairs and removes files until ctx is done. A host without stored files does nothing.
func (s *Store) Run(ctx context.Context) error {
	r := &reconciler{Store: s, verified: time.Now()}
	woken := false
	for {
		// A new store has no folder yet. It is woken by a voter's poll.
		if _, err := os.Stat(r.folder()); err == nil || woken {
			err := r.reconcile(ctx)
			if ctx.Err() != nil {
				return nil
			}
			s.report(err)
		}

		if !sleep.For(ctx, minPause) {
			return nil
		}
		select {
		case <-ctx.Done():
			return nil
		case <-s.wake:
			woken = true
		case <-time.After(askEvery):
			woken = false
		}
	}
}

// report records the outcome of a pass in s.problem, and logs an error unless it is a repeat.
func (s *Store) report(err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	previous := s.problem
	s.problem = ""
	if err != nil {
		s.problem = fmt.Sprintf("%.400s", err)
	}
	if err != nil && s.problem != previous {
		s.host.Log("files").Warn("failed to update the stored files", "err", err)
	}
}

// A reconciler remembers earlier passes, so that Run can skip work while nothing changes.
type reconciler struct {
	*Store
	settled  string    // the fingerprint after the last pass, if that left nothing to do
	checked  time.Time // when the last pass began
	verified time.Time // when the last pass that read all content began
}

// folder returns the directory that holds all stored files and markers.
func (r *reconciler) folder() string { return r.path("") }

// fingerprint returns a value that changes when the sets change, or a file is added to or removed
// from the folder. It returns "" if the folder's state is unknown.
func (r *reconciler) fingerprint(all *rpc.StoredSetsResponse) string {
	info, err := os.Stat(r.folder())
	if err != nil {
		return ""
	}
	return fmt.Sprint(fleet.Sum(wire.MustMarshal(all)), info.ModTime().UnixNano())
}

func (r *reconciler) reconcile(ctx context.Context) error {
	all, _, err := rpc.CallAgreeingVoters(ctx, rpc.MethodStoredSets, r.host.RPC(), r.host.Voters(), r.host.Trust().K, &rpc.Empty{})
	if err != nil {
		return fmt.Errorf("cannot ask the voters which files to keep: %w", err)
	}
	unchanged := r.settled != "" && r.settled == r.fingerprint(all)
	if unchanged && time.Since(r.checked) < checkEvery {
		return nil
	}

	return r.runExclusive(ctx, func() error {
		r.settled = ""
		r.checked = time.Now()

		// Sweep even if the repair fails, because it may free the space that the repair needs.
		repairErr := r.repair(ctx, all)
		unfinished, sweepErr := r.sweep(ctx, all)
		if err := cmp.Or(repairErr, sweepErr); err != nil {
			return err
		}
		if !unfinished {
			r.settled = r.fingerprint(all)
		}
		return nil
	})
}

// repair completes the sets that this host is a store of. It tries all, and returns the first error.
func (r *reconciler) repair(ctx context.Context, all *rpc.StoredSetsResponse) (failure error) {
	// Most passes compare only sizes, because verifying reads every file.
	has := func(f fileset.File) bool {
		info, err := os.Stat(r.path(f.SHA256))
		return err == nil && info.Size() == f.Size
	}
	if time.Since(r.verified) > verifyEvery {
		r.verified = time.Now()
		has = r.newVerifier()
	}

	for _, set := range all.Sets {
		if !slices.Contains(set.Stores, r.host.ID()) {
			continue
		}
		markErr := r.writeMarker(set.Manifest, fmt.Sprint(all.Epoch))
		sources := r.From(set.Stores, set.Former, r.formerStores())
		completeErr := r.fetchMissing(ctx, set.Manifest, sources, has)
		if err := cmp.Or(markErr, completeErr); err != nil && failure == nil {
			failure = fmt.Errorf("%s: %w", set.Name, err)
		}
	}
	return failure
}

// newVerifier returns a function that reports whether a file is intact. It removes a damaged file,
// which a later comparison of sizes could accept.
func (r *reconciler) newVerifier() func(fileset.File) bool {
	intact := map[fileset.File]bool{} // sets share files, which are read only once
	return func(f fileset.File) bool {
		if intact[f] || r.Has(f) {
			intact[f] = true
			return true
		}
		_ = os.Remove(r.path(f.SHA256)) //nolint:errcheck // it may not exist
		return false
	}
}

// needsSet reports whether a set must stay on this host, and whether that is only until other
// stores have it. marked is when its marker was last written.
func (r *reconciler) needsSet(
	ctx context.Context, all *rpc.StoredSetsResponse, manifest fleet.Digest, marked time.Time,
) (needed, handingOver bool) {
	sets := slices.DeleteFunc(slices.Clone(all.Sets), func(set rpc.StoredSet) bool { return set.Manifest != manifest })
	var stores []fleet.NodeID
	for _, set := range sets {
		stores = append(stores, set.Stores...)
	}

	content, err := os.ReadFile(r.path(markerPrefix + manifest.String()))
	if err != nil {
		return true, false // in doubt, keep it
	}
	if slices.Contains(stores, r.host.ID()) {
		return true, false
	}

	importing := string(content) == pending && time.Since(marked) < keepPending
	if len(sets) == 0 {
		// If the set was last defined in another epoch, a restore may have lost its definition.
		otherEpoch := string(content) != pending && string(content) != fmt.Sprint(all.Epoch)
		lostInRestore := otherEpoch && time.Since(marked) < keepAfterRestore
		return importing || lostInRestore, false
	}

	// The set has moved to other stores. Keep it until all of them are complete.
	handingOver = !r.allStoresHave(ctx, stores, manifest)
	return handingOver || importing, handingOver
}

// allStoresHave reports whether each of the stores has the whole set. It always asks all of them,
// because the request also tells a store that it can fetch the files from this host.
func (r *reconciler) allStoresHave(ctx context.Context, stores []fleet.NodeID, manifest fleet.Digest) bool {
	noneMissing := []int{0} // the response has one count for each manifest
	complete := true
	for _, id := range stores {
		req := &rpc.StoreStateRequest{Manifests: []fleet.Digest{manifest}}
		state, err := rpc.MethodStoreState.Call(ctx, r.host.RPC(), rpc.Agent(id), req)
		if err != nil || !slices.Equal(state.Missing, noneMissing) {
			complete = false
		}
	}
	return complete
}

// sweep removes the files of sets that are no longer needed, and those that never belonged to one.
// It reports whether a handover or an upload is unfinished.
func (r *reconciler) sweep(ctx context.Context, all *rpc.StoredSetsResponse) (unfinished bool, _ error) {
	entries, err := os.ReadDir(r.folder())
	if errors.Is(err, os.ErrNotExist) {
		return false, nil
	} else if err != nil {
		return false, err
	}

	plan, ok := r.planSweep(ctx, all, entries)
	if !ok {
		return true, nil // nothing can be removed safely; try again in the next pass
	}

	r.mu.Lock()
	maps.DeleteFunc(r.missing, func(manifest fleet.Digest, _ int) bool { return plan.droppedSets[manifest] })
	r.loose = 0
	for _, size := range plan.loose {
		r.loose += size
	}
	r.mu.Unlock()

	unfinished = plan.handingOver || len(plan.loose) > 0
	return unfinished, r.removeDropped(plan)
}

// A sweepPlan is what a sweep has decided about the files in the store.
type sweepPlan struct {
	keep, drop  map[string]bool       // file names; keep wins, because sets share files
	droppedSets map[fleet.Digest]bool // by manifest
	loose       map[string]int64      // sizes of the uploads that no definition names yet
	handingOver bool                  // a set stays only until other stores have it
}

// planSweep decides which entries of the store's folder to remove. It returns false if it cannot
// read the manifest of a defined set that must stay, because any file could belong to that set.
func (r *reconciler) planSweep(ctx context.Context, all *rpc.StoredSetsResponse, entries []os.DirEntry) (*sweepPlan, bool) {
	plan := &sweepPlan{
		keep:        map[string]bool{},
		drop:        map[string]bool{},
		droppedSets: map[fleet.Digest]bool{},
		loose:       fileSizes(entries), // the loop removes the files that are accounted for
	}

	for _, entry := range entries {
		info, err := entry.Info()
		if err != nil {
			continue // it was renamed
		}
		name, isMarker := strings.CutPrefix(entry.Name(), markerPrefix)
		if !isMarker || !fileset.IsDigest(name) {
			isContent := fileset.IsDigest(strings.TrimSuffix(entry.Name(), ".partial"))
			if isContent && time.Since(info.ModTime()) > keepPending {
				plan.drop[entry.Name()] = true // unless a set keeps it
			}
			continue
		}

		manifest, _ := fleet.ParseDigest(name) //nolint:errcheck // checked above
		if !r.planSet(ctx, plan, all, manifest, info.ModTime()) {
			return nil, false
		}
	}
	return plan, true
}

// planSet adds the files of one set to plan. marked is when the set's marker was last written.
// It returns false if the set is defined and must stay, but its manifest cannot be read.
func (r *reconciler) planSet(
	ctx context.Context, plan *sweepPlan, all *rpc.StoredSetsResponse, manifest fleet.Digest, marked time.Time,
) bool {
	needed, handingOver := r.needsSet(ctx, all, manifest, marked)
	defined := slices.ContainsFunc(all.Sets, func(set rpc.StoredSet) bool { return set.Manifest == manifest })

	// If the manifest of an undefined or unneeded set is unreadable, its files are left to expire by age.
	thisHostOnly := r.From()
	m, err := thisHostOnly.Manifest(ctx, manifest)
	if err != nil && needed && defined {
		return false
	}

	if handingOver {
		plan.handingOver = true
	}
	if !needed {
		plan.droppedSets[manifest] = true
	}

	for _, file := range fileNames(manifest.String(), m) {
		if needed {
			plan.keep[file] = true
		} else {
			plan.drop[file] = true
		}
		if defined || !needed { // only files that stay without a definition are loose
			delete(plan.loose, file)
		}
	}
	return true
}

// removeDropped removes the files and markers that a plan drops, and returns the first error.
func (r *reconciler) removeDropped(plan *sweepPlan) error {
	var failures []error
	for name := range plan.drop {
		if !plan.keep[name] {
			failures = append(failures, removeFile(r.path(name)))
		}
	}

	// The markers go last, so that the next pass resumes an interrupted removal.
	for manifest := range plan.droppedSets {
		failures = append(failures, removeFile(r.path(markerPrefix+manifest.String())))
	}
	return cmp.Or(failures...)
}

// fileSizes returns the size of each regular file that is not a marker, by name.
func fileSizes(entries []os.DirEntry) map[string]int64 {
	sizes := map[string]int64{}
	for _, entry := range entries {
		if strings.HasPrefix(entry.Name(), markerPrefix) {
			continue
		}
		if info, err := entry.Info(); err == nil && info.Mode().IsRegular() {
			sizes[entry.Name()] = info.Size()
		}
	}
	return sizes
}

// fileNames lists the files of a set, including its manifest. m is nil if the manifest cannot be read.
func fileNames(manifest string, m *fileset.Manifest) []string {
	names := []string{manifest}
	if m != nil {
		for _, e := range m.Files {
			names = append(names, e.SHA256)
		}
	}
	return names
}

func removeFile(path string) error {
	if err := os.Remove(path); !errors.Is(err, os.ErrNotExist) {
		return err
	}
	return nil
}
