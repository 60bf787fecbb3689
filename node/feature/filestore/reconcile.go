package filestore

// A store keeps sets of files, such as a snapshot's packages. Each file is named by its SHA-256, and
// a manifest lists the files of a set. Definitions in the fleet's state name the sets and their stores.
//
// Each pass asks the voters for those sets, fetches the files that this host lacks (repair), and
// removes those that it no longer needs (sweep.go).

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"slices"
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

	return r.runExclusive(ctx, func() error { return r.repairAndSweep(ctx, all) })
}

// repairAndSweep makes one pass over the files, and records whether it has left anything to do.
func (r *reconciler) repairAndSweep(ctx context.Context, all *rpc.StoredSetsResponse) error {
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

		// The marker records for later sweeps that the set was defined. Fetch even if writing it fails.
		markErr := r.writeMarker(set.Manifest, fmt.Sprint(all.Epoch))
		sources := r.From(set.Stores, set.Former, r.formerStores()).For(set.Type)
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
