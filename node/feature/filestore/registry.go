package filestore

// Some definitions, such as software packages and repository snapshots, name a set of files. The
// replicated state (state.Store) has only the digest of the set's manifest. The files themselves are
// on hosts, which are called the stores of the set, and are the voters by default.
//
// This file is the voters' side: it tells the stores what to keep, and polls them for what they lack.

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/sleep"
	"fleet/node/peer/rpc"
	"fleet/node/spec/definition"
	"fleet/node/spec/distributor"
	"fleet/node/spec/warning"
	"fleet/raftfsm/state"
)

// Sets lists the stored files that definitions name.
func Sets(store *state.Store) (all []rpc.StoredSet) {
	for _, t := range definition.Types {
		if !t.HasFiles {
			continue
		}
		for _, d := range store.DefinitionsOfType(t.Name) {
			if d.Type == fleet.PackageType {
				all = append(all, packageSets(store, d)...)
			} else if !d.Newest().Removed {
				all = append(all, setOf(store, d))
			}
		}
	}
	return all
}

// packageSets returns a set named NAME:VERSION for each version that hosts can install.
func packageSets(store *state.Store, d *fleet.Definition) (all []rpc.StoredSet) {
	for _, v := range distributor.KeptVersions(d, store.PackageVersionsInUse(d)) {
		name := fmt.Sprint(d.Name, ":", v.N)
		onlyThisVersion := &fleet.Definition{Type: d.Type, Name: name, Versions: []fleet.DefinitionVersion{v}}
		set := setOf(store, onlyThisVersion)

		// People know a version by its own name, and could mistake its number for one.
		if p, err := distributor.Parse(store.DefinedContent(v.Content)); err == nil {
			set.Title = fmt.Sprint("package ", d.Name, " ", p.Spec.Version)
		}
		all = append(all, set)
	}
	return all
}

// setOf returns the set of a definition's last version. It includes the former stores, from which
// a new store can fetch the files.
func setOf(store *state.Store, d *fleet.Definition) rpc.StoredSet {
	set := rpc.StoredSet{Type: d.Type, Name: d.Name, Title: definition.Of(d.Type).Noun + " " + d.Name}
	for _, v := range d.Versions {
		var files fleet.FileSet
		_ = json.Unmarshal(store.DefinedContent(v.Content), &files) //nolint:errcheck // the leader has validated it
		set.Manifest, _ = fleet.ParseDigest(files.Manifest)         //nolint:errcheck // likewise

		// The last version wins, and the stores of earlier ones become former stores.
		set.Former = append(set.Former, set.Stores...)
		set.Stores = files.Stores
		if len(set.Stores) == 0 {
			set.Stores = slices.Sorted(slices.Values(store.Trust().VoterIDs()))
		}
	}

	set.Former = pruneFormerStores(store, set)
	return set
}

// pruneFormerStores returns at most maxFormer of set.Former, sorted and without duplicates. It drops
// the hosts that are still stores of the set, and those that have left the fleet.
func pruneFormerStores(store *state.Store, set rpc.StoredSet) []fleet.NodeID {
	former := slices.Sorted(slices.Values(set.Former))
	former = slices.Compact(former)
	former = slices.DeleteFunc(former, func(id fleet.NodeID) bool {
		return slices.Contains(set.Stores, id) || store.Node(id) == nil
	})
	return former[:min(len(former), maxFormer)]
}

// Voter is the interface to the quorum member that a Registry runs on.
type Voter interface {
	Store() *state.Store
	Read(ctx context.Context) (*state.Store, error)
	RPC() *rpc.Client
}

// Registry tells stores which files to keep, and watches their copies.
type Registry struct {
	voter Voter
	every time.Duration

	mu       sync.Mutex // guards:
	warnings []fleet.Warning
}

// NewRegistry returns a Registry that polls the stores at an interval.
func NewRegistry(v Voter, every time.Duration) *Registry { return &Registry{voter: v, every: every} }

// Answer serves the list of sets.
func (r *Registry) Answer(s *rpc.Server) {
	rpc.MethodStoredSets.Handle(s, func(ctx context.Context, _ identity.Peer, _ *rpc.Empty) (*rpc.StoredSetsResponse, error) {
		store, err := r.voter.Read(ctx)
		if err != nil {
			return nil, err
		}
		return &rpc.StoredSetsResponse{Epoch: store.Trust().Epoch, Sets: Sets(store)}, nil
	})
}

// Run polls the stores. It warns about a copy that is incomplete twice in a row.
func (r *Registry) Run(ctx context.Context) error {
	var incomplete map[setCopy]bool
	for sleep.For(ctx, r.every) {
		incomplete = r.updateWarnings(ctx, incomplete)
	}
	return nil
}

// setCopy identifies one host's copy of a set.
type setCopy struct {
	set  string // see setKey
	host fleet.NodeID
}

// setKey returns the key of a set in StoreView.Missing.
func setKey(set rpc.StoredSet) string { return set.Type + " " + set.Name }

// updateWarnings polls the stores once, and returns the incomplete copies. It warns about those
// that were also incomplete in the previous poll.
func (r *Registry) updateWarnings(ctx context.Context, wasIncomplete map[setCopy]bool) map[setCopy]bool {
	store := r.voter.Store()
	sets := Sets(store)
	views, problems := r.poll(ctx, store, sets, nil)

	var warnings []fleet.Warning
	incomplete := map[setCopy]bool{}
	for _, v := range views {
		var names []string
		for _, set := range sets {
			if v.Missing[setKey(set)] == 0 {
				continue
			}
			key := setCopy{set: setKey(set), host: v.InstanceId}
			incomplete[key] = true
			if wasIncomplete[key] {
				names = append(names, set.Title)
			}
		}
		if len(names) > 0 {
			reason := cmp.Or(v.Error, problems[v.InstanceId], "it is copying them")
			warnings = append(warnings, warning.StoredFilesMissing.With(v.Name, fleet.FewOf(names), reason))
		}
	}

	r.mu.Lock()
	defer r.mu.Unlock()
	r.warnings = warnings
	return incomplete
}

// FleetWarnings returns the warnings about missing copies, and about snapshots with only one store.
func (r *Registry) FleetWarnings() []fleet.Warning {
	r.mu.Lock()
	all := slices.Clone(r.warnings)
	r.mu.Unlock()

	store := r.voter.Store()
	var single []string
	for _, set := range Sets(store) {
		// Only a snapshot can be given more stores. Other sets are always on the voters.
		if len(set.Stores) == 1 && set.Type == fleet.SnapshotType {
			single = append(single, set.Title)
		}
	}
	if len(single) > 0 && len(store.Nodes()) > 1 {
		all = append(all, warning.StoredOnce.With(fleet.FewOf(single)))
	}
	return all
}

// Describe asks the voters, the stores of one definition type and some more hosts for their state.
func (r *Registry) Describe(ctx context.Context, store *state.Store, typ string, more []fleet.NodeID) []fleet.StoreView {
	var sets []rpc.StoredSet
	for _, set := range Sets(store) {
		if set.Type == typ {
			sets = append(sets, set)
		}
	}

	views, _ := r.poll(ctx, store, sets, slices.Concat(more, store.Trust().VoterIDs()))
	for i := range views {
		byName := map[string]int{}
		for key, n := range views[i].Missing {
			name := strings.TrimPrefix(key, typ+" ") // see setKey
			byName[name] = n
		}
		views[i].Missing = byName
	}
	return views
}

// poll asks the stores of the sets, and the hosts in more, how many files they lack. problems has
// the error that each host reports for its last attempt to update its files.
func (r *Registry) poll(
	ctx context.Context, store *state.Store, sets []rpc.StoredSet, more []fleet.NodeID,
) (views []fleet.StoreView, problems map[fleet.NodeID]string) {
	own := map[fleet.NodeID][]rpc.StoredSet{} // the sets that each host should have
	for _, id := range more {
		own[id] = nil
	}
	for _, set := range sets {
		for _, id := range set.Stores {
			own[id] = append(own[id], set)
		}
	}

	ids := slices.Sorted(maps.Keys(own))
	views = make([]fleet.StoreView, len(ids))
	texts := make([]string, len(ids))
	var asking sync.WaitGroup
	for i, id := range ids {
		asking.Go(func() { views[i], texts[i] = r.ask(ctx, store, id, own[id]) })
	}
	asking.Wait()

	problems = map[fleet.NodeID]string{}
	for i, id := range ids {
		problems[id] = texts[i]
	}
	return views, problems
}

// ask asks one host how many files of each set it lacks. Without a valid answer, v.Error has the
// reason, and the counts are fleet.UnknownFiles. problem is an error that the host itself reports.
func (r *Registry) ask(
	ctx context.Context, store *state.Store, id fleet.NodeID, sets []rpc.StoredSet,
) (v fleet.StoreView, problem string) {
	v = fleet.StoreView{
		InstanceId: id,
		Name:       store.NodeName(id),
		Voter:      store.Trust().HasVoter(id),
		Missing:    map[string]int{},
	}
	var req rpc.StoreStateRequest
	for _, set := range sets {
		req.Manifests = append(req.Manifests, set.Manifest)
		v.Missing[setKey(set)] = fleet.UnknownFiles
	}
	if store.Node(id) == nil {
		v.Error = "it is not in the fleet"
		return v, ""
	}

	resp, err := rpc.MethodStoreState.Call(ctx, r.voter.RPC(), rpc.Agent(id), &req)
	switch {
	case err != nil:
		v.Error = "it does not answer"
	case len(resp.Missing) != len(sets):
		v.Error = fmt.Sprintf("it reports %d sets instead of %d", len(resp.Missing), len(sets))
	default:
		for i, set := range sets {
			v.Missing[setKey(set)] = resp.Missing[i]
		}
		v.Spare = resp.Spare
		problem = resp.Problem
	}
	return v, problem
}
