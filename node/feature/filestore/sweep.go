package filestore

// This file removes the stored files that this host no longer needs. Files are named by their
// SHA-256, and belong to sets, each of which is listed by a manifest. Definitions in the fleet's
// state name the sets, and the hosts that keep them (their stores). Sets can share files, so a sweep
// first plans for all sets, and only then removes anything.
//
// A set without a definition is not always garbage, so each set on this host has a marker file. It
// contains "pending" during an upload, which precedes the definition. Later it contains the epoch in
// which the set was last defined. Restoring a backup starts a new epoch, so the marker distinguishes
// a deleted definition from one that a restore has lost.

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"fleet/node/fleet"
	"fleet/node/peer/rpc"
	"fleet/node/spec/fileset"
)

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

	r.recordSweep(plan)
	unfinished = plan.handingOver || len(plan.loose) > 0
	return unfinished, r.removeDropped(plan)
}

// recordSweep updates the counts of missing files and of uploaded bytes that this store reports.
func (r *reconciler) recordSweep(plan *sweepPlan) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for manifest := range plan.droppedSets {
		delete(r.missing, manifest)
	}
	r.loose = 0
	for _, size := range plan.loose {
		r.loose += size
	}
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

		if manifest, isMarker := manifestOfMarker(entry.Name()); isMarker {
			if !r.planSet(ctx, plan, all, manifest, info.ModTime()) {
				return nil, false
			}
			continue
		}

		isContent := fileset.IsDigest(strings.TrimSuffix(entry.Name(), ".partial"))
		if isContent && time.Since(info.ModTime()) > keepPending {
			plan.drop[entry.Name()] = true // unless a set keeps it
		}
	}
	return plan, true
}

// manifestOfMarker returns the digest in the name of a marker file, or false for any other file.
func manifestOfMarker(fileName string) (fleet.Digest, bool) {
	digest, hasPrefix := strings.CutPrefix(fileName, markerPrefix)
	if !hasPrefix || !fileset.IsDigest(digest) {
		return fleet.Digest{}, false
	}
	manifest, _ := fleet.ParseDigest(digest) //nolint:errcheck // checked above
	return manifest, true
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

// needsSet reports whether a set must stay on this host, and whether that is only until other
// stores have it. marked is when its marker was last written.
func (r *reconciler) needsSet(
	ctx context.Context, all *rpc.StoredSetsResponse, manifest fleet.Digest, marked time.Time,
) (needed, handingOver bool) {
	defined := false
	var stores []fleet.NodeID
	for _, set := range all.Sets {
		if set.Manifest == manifest {
			defined = true
			stores = append(stores, set.Stores...)
		}
	}

	content, err := os.ReadFile(r.path(markerPrefix + manifest.String()))
	if err != nil {
		return true, false // in doubt, keep it
	}
	if slices.Contains(stores, r.host.ID()) {
		return true, false
	}

	marker := string(content)
	importing := marker == pending && time.Since(marked) < keepPending
	if !defined {
		// If the set was last defined in another epoch, a restore may have lost its definition.
		otherEpoch := marker != pending && marker != fmt.Sprint(all.Epoch)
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
