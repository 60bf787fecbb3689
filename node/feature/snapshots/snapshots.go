// Package snapshots decides on the voters which package snapshot a host uses, and warns about
// snapshots that cannot do their job. Hosts ask when a step starts, so a default applies to
// every way of patching. node/feature/patch reads the snapshot.
package snapshots

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"fleet/node/feature/filestore"
	"fleet/node/feature/patchrun"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/peer/rpc"
	"fleet/node/spec/snapshot"
	"fleet/node/spec/warning"
	"fleet/raftfsm/state"
)

// Voter is the interface to the quorum member that a Part runs on.
type Voter interface {
	Store() *state.Store
	Read(ctx context.Context) (*state.Store, error)
	Stamp() time.Time
}

// Part answers hosts, and provides warnings.
type Part struct {
	Voter Voter
}

// Run does nothing: the part only responds.
func (*Part) Run(context.Context) error { return nil }

// Answer registers the method of this package.
func (p *Part) Answer(s *rpc.Server) {
	reads := newSharedReads(p.Voter.Read)
	rpc.MethodSnapshot.Handle(s, func(ctx context.Context, peer identity.Peer, req *rpc.SnapshotRequest) (*rpc.SnapshotResponse, error) {
		store, err := reads.current(ctx)
		if err != nil {
			return nil, err
		}
		n := store.Node(peer.Node)
		if n == nil {
			return nil, fleet.Errorf(fleet.Unavailable, "this voter does not know host %s", peer.Node)
		}

		started := runStart(store, req.Command, peer.Node)
		hostDefault := snapshot.DefaultOf(n.Labels, store.DefaultSnapshot(started))
		asked := cmp.Or(req.Name, hostDefault)
		return choose(store, asked, started), nil
	})
}

// runStart returns when the run that a command belongs to began, so that all its hosts get the
// snapshot that its canaries tested.
func runStart(store *state.Store, id fleet.CommandID, host fleet.NodeID) int64 {
	c := store.Command(id)
	if c == nil {
		return state.Present
	}
	if e := store.Execution(c.Execution); e != nil && e.Started != 0 {
		return e.Started
	}
	return patchrun.StartStamp(store.View, c, host)
}

// resolve returns the name of the snapshot that a label named at a time. Other names are unchanged.
func resolve(store *state.Store, name string, at int64) string {
	d := store.Definition(fleet.SnapshotLabelType, name)
	if d == nil || d.Newest().Removed {
		return name
	}

	// If the label did not exist yet at that time, its first version applies.
	v := d.Versions[0]
	for _, later := range d.Versions {
		if later.Stamp <= at {
			v = later
		}
	}
	if l, err := snapshot.ParseLabel(store.DefinedContent(v.Content)); err == nil {
		return l.Snapshot
	}
	return name
}

// find returns a snapshot, or nil.
func find(store *state.Store, name string) *snapshot.Snapshot {
	v, err := store.FindVersion(fleet.SnapshotType, name, "")
	if err != nil {
		return nil
	}
	s, _ := snapshot.Parse(store.DefinedContent(v.Content)) //nolint:errcheck // then it is nil
	return s
}

// choose returns the snapshot that a name or label selected at a time.
func choose(store *state.Store, asked string, at int64) *rpc.SnapshotResponse {
	if asked == "" || asked == snapshot.None {
		return &rpc.SnapshotResponse{}
	}
	name := resolve(store, asked, at)
	s := find(store, name)
	if s == nil {
		return &rpc.SnapshotResponse{Problem: fmt.Sprintf("there is no snapshot or snapshot label %.80q; see fleet snapshot ls", name)}
	}
	return &rpc.SnapshotResponse{Content: snapshot.Encode(s), Sets: storedSets(store, name)}
}

// storedSets returns the file sets of all snapshots: that of the chosen one, and then the others
// from newest to oldest.
func storedSets(store *state.Store, chosen string) (sets []rpc.StoredSet) {
	created := map[string]time.Time{}
	for _, set := range filestore.Sets(store) {
		if set.Type != fleet.SnapshotType {
			continue
		}
		if s := find(store, set.Name); s != nil {
			sets = append(sets, set)
			created[set.Name] = s.Time()
		}
	}

	created[chosen] = time.Unix(1<<40, 0) // far in the future, so that it sorts first
	slices.SortStableFunc(sets, func(a, b rpc.StoredSet) int { return created[b.Name].Compare(created[a.Name]) })
	return sets
}

// noticeDays is how long before a snapshot expires the warning starts.
const noticeDays = 3

// namesInUse maps each snapshot or label to the hosts that use it by default. It includes the
// labels that no host uses, with nil.
func namesInUse(store *state.Store) map[string][]string {
	users := map[string][]string{}
	for _, d := range store.DefinitionsOfType(fleet.SnapshotLabelType) {
		if !d.Newest().Removed {
			users[d.Name] = nil
		}
	}

	fleetDefault := store.DefaultSnapshot(state.Present)
	for _, n := range store.Nodes() {
		if name := snapshot.DefaultOf(n.Labels, fleetDefault); name != "" {
			users[name] = append(users[name], n.Name)
		}
	}
	return users
}

// FleetWarnings reports on the snapshots that hosts use by default, and on those with a label.
func (p *Part) FleetWarnings() (all []fleet.Warning) {
	store := p.Voter.Store()
	users := namesInUse(store)
	warned := map[string]bool{} // several labels can name one snapshot
	for _, asked := range slices.Sorted(maps.Keys(users)) {
		name := resolve(store, asked, state.Present)
		s := find(store, name)
		switch now := p.Voter.Stamp(); {
		case s == nil && users[asked] != nil:
			all = append(all, warning.SnapshotMissing.With(fleet.FewOf(users[asked]), asked))
		case s == nil || warned[name]:
			// No host needs the missing snapshot, or its expiry has been checked already.
		case now.After(s.Expires()):
			all = append(all, warning.SnapshotExpired.With(name, s.MaxAgeDays))
		case now.AddDate(0, 0, noticeDays).After(s.Expires()):
			all = append(all, warning.SnapshotExpiring.With(name, s.Expires().Format(time.DateOnly)))
		}
		warned[name] = true
	}
	return all
}
