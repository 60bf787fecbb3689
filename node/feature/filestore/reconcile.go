package filestore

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
)

const (
	askEvery    = time.Minute
	minPause    = 2 * time.Second
	checkEvery  = time.Hour      // that the files exist, if nothing is known to have changed
	verifyEvery = 24 * time.Hour // that their content is intact

	keepPending      = 24 * time.Hour      // files that no definition has named yet
	keepAfterRestore = 30 * 24 * time.Hour // files whose definition a restore has lost
)

// Run repairs and removes files until ctx is done. A host without stored files does nothing.
func (s *Store) Run(ctx context.Context) error {
	r := &reconciler{Store: s, verified: time.Now()}
	for asked := false; ; {
		if _, err := os.Stat(s.path("")); err == nil || asked {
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
			asked = true
		case <-time.After(askEvery):
			asked = false
		}
	}
}

func (s *Store) report(err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	previous := s.problem
	if s.problem = ""; err != nil {
		s.problem = fmt.Sprintf("%.400s", err)
	}
	if err != nil && s.problem != previous {
		s.host.Log("files").Warn("failed to update the stored files", "err", err)
	}
}

type reconciler struct {
	*Store
	settled           string // the sets and the folder's time after the last pass that left nothing to do
	checked, verified time.Time
}

func (r *reconciler) fingerprint(all *rpc.StoredSetsResponse) string {
	info, err := os.Stat(r.path(""))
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
	if r.settled != "" && r.settled == r.fingerprint(all) && time.Since(r.checked) < checkEvery {
		return nil
	}
	return r.exclusive(ctx, func() error {
		r.settled, r.checked = "", time.Now()
		repairErr := r.repair(ctx, all)
		unfinished, err := r.sweep(ctx, all)
		if err = cmp.Or(repairErr, err); err == nil && !unfinished {
			r.settled = r.fingerprint(all)
		}
		return err
	})
}

// repair completes the sets that this host is a store of.
func (r *reconciler) repair(ctx context.Context, all *rpc.StoredSetsResponse) (failure error) {
	has := func(f File) bool {
		info, err := os.Stat(r.path(f.SHA256))
		return err == nil && info.Size() == f.Size
	}
	if time.Since(r.verified) > verifyEvery {
		intact := map[File]bool{} // sets share files
		r.verified, has = time.Now(), func(f File) bool {
			if intact[f] = intact[f] || r.Has(f); !intact[f] {
				_ = os.Remove(r.path(f.SHA256)) //nolint:errcheck // if it exists, later passes must not count it
			}
			return intact[f]
		}
	}
	for _, set := range all.Sets {
		if slices.Contains(set.Stores, r.host.ID()) {
			err := cmp.Or(r.mark(set.Manifest, fmt.Sprint(all.Epoch)), r.complete(ctx, set.Manifest, r.From(set.Stores, set.Former, r.formerStores()), has))
			if err != nil && failure == nil {
				failure = fmt.Errorf("%s: %w", set.Name, err)
			}
		}
	}
	return failure
}

// needs reports whether the set of a marker must stay, and whether that is only until other
// stores have it.
func (r *reconciler) needs(ctx context.Context, all *rpc.StoredSetsResponse, manifest fleet.Digest, marked time.Time) (needed, handingOver bool) {
	sets := slices.DeleteFunc(slices.Clone(all.Sets), func(set rpc.StoredSet) bool { return set.Manifest != manifest })
	var stores []fleet.NodeID
	for _, set := range sets {
		stores = append(stores, set.Stores...)
	}
	content, err := os.ReadFile(r.path(markerPrefix + manifest.String()))
	importing := string(content) == pending && time.Since(marked) < keepPending
	switch {
	case err != nil, slices.Contains(stores, r.host.ID()), importing && len(sets) == 0:
		return true, false
	case len(sets) == 0:
		return string(content) != pending && string(content) != fmt.Sprint(all.Epoch) && time.Since(marked) < keepAfterRestore, false
	}
	lacking := false
	for _, id := range stores { // each learns from the call that this host has a copy
		state, err := rpc.MethodStoreState.Call(ctx, r.host.RPC(), rpc.Agent(id), &rpc.StoreStateRequest{Manifests: []fleet.Digest{manifest}})
		lacking = lacking || err != nil || !slices.Equal(state.Missing, []int{0})
	}
	return lacking || importing, lacking
}

// sweep removes the files of sets that are no longer needed, and those that never belonged to one.
// It reports whether a handover or an upload is unfinished.
func (r *reconciler) sweep(ctx context.Context, all *rpc.StoredSetsResponse) (unfinished bool, _ error) {
	entries, err := os.ReadDir(r.path(""))
	if errors.Is(err, os.ErrNotExist) {
		return false, nil
	} else if err != nil {
		return false, err
	}
	keep, drop, dropped := map[string]bool{}, map[string]bool{}, map[fleet.Digest]bool{}
	loose := map[string]int64{}
	for _, entry := range entries {
		if info, err := entry.Info(); err == nil && !strings.HasPrefix(entry.Name(), markerPrefix) && info.Mode().IsRegular() {
			loose[entry.Name()] = info.Size()
		}
	}
	for _, entry := range entries {
		info, err := entry.Info()
		if err != nil {
			continue // it was renamed
		}
		name, isMarker := strings.CutPrefix(entry.Name(), markerPrefix)
		if !isMarker || !IsDigest(name) {
			if IsDigest(strings.TrimSuffix(entry.Name(), ".partial")) && time.Since(info.ModTime()) > keepPending {
				drop[entry.Name()] = true
			}
			continue
		}
		manifest, _ := fleet.ParseDigest(name) //nolint:errcheck // checked above
		needed, temporary := r.needs(ctx, all, manifest, info.ModTime())
		m, err := r.From().Manifest(ctx, manifest)
		defined := slices.ContainsFunc(all.Sets, func(set rpc.StoredSet) bool { return set.Manifest == manifest })
		if err != nil && needed && defined {
			return true, nil // any file could belong to it
		}
		list := keep
		if unfinished = unfinished || temporary; !needed {
			list, dropped[manifest] = drop, true
		}
		for _, e := range append(cmp.Or(m, new(Manifest)).Files, Entry{File: File{SHA256: name}}) {
			if list[e.SHA256] = true; defined || !needed {
				delete(loose, e.SHA256)
			}
		}
	}
	r.mu.Lock()
	maps.DeleteFunc(r.missing, func(manifest fleet.Digest, _ int) bool { return dropped[manifest] })
	r.loose = 0
	for _, size := range loose {
		r.loose += size
	}
	r.mu.Unlock()
	var failure error
	for name := range drop {
		if !keep[name] {
			failure = cmp.Or(failure, removeFile(r.path(name)))
		}
	}
	for manifest := range dropped {
		failure = cmp.Or(failure, removeFile(r.path(markerPrefix+manifest.String())))
	}
	return unfinished || len(loose) > 0, failure
}

func removeFile(path string) error {
	if err := os.Remove(path); !errors.Is(err, os.ErrNotExist) {
		return err
	}
	return nil
}
