package statemanager

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"sync"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/bounded"
	"fleet/node/lib/wire"
	"fleet/node/peer/rpc"
	"fleet/node/spec/association"
	"fleet/raftfsm/state"
)

// ReceiptStore is the part of a voter that stores run receipts, in a file for each host.
//
// A receipt is a host's signed statement that it ran a "once" association. The host asks for it
// before such a run, so that it does not repeat the run after losing its own record.
type ReceiptStore struct {
	host  Quorum
	files files
	locks [16]sync.Mutex // each guards the files of some hosts
}

// NewReceiptStore returns a store that uses the directory dir.
func NewReceiptStore(host Quorum, dir string) *ReceiptStore {
	return &ReceiptStore{host: host, files: files{dir}}
}

// Run deletes the files of removed hosts.
func (s *ReceiptStore) Run(ctx context.Context) error {
	for {
		store := s.host.Store()
		changed := store.WatchRemovals()
		abandoned := store.Abandoned()

		entries, err := os.ReadDir(s.files.dir)
		for _, e := range entries {
			if store.Removal(fleet.NodeID(e.Name())) != nil {
				err = errors.Join(err, os.Remove(filepath.Join(s.files.dir, e.Name())))
			}
		}
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			s.host.Log("associations").Warn("cannot delete the run receipts of removed hosts", "err", err)
		}

		select {
		case <-ctx.Done():
			return nil
		case <-changed:
		case <-abandoned:
		}
	}
}

// Answer serves each host its own receipts.
func (s *ReceiptStore) Answer(server *rpc.Server) { rpc.MethodOnceRuns.Handle(server, s.exchange) }

// exchange serves both kinds of request from a host. An update stores req.Receipts and deletes those
// of the associations in req.Drop. A lookup returns the receipt for req.Name and req.Revision.
func (s *ReceiptStore) exchange(ctx context.Context, peer identity.Peer, req *rpc.OnceRunsRequest) (*rpc.OnceRunsResponse, error) {
	store, err := s.host.Read(ctx) // a voter that is behind would drop the receipts of new associations
	if err != nil {
		return nil, err
	}

	// The receipt of an inactive revision may have been pruned, so its absence would prove nothing.
	if req.Name != "" && !slotOf(store.View, req.Name, req.Revision).active {
		return nil, fleet.Errorf(fleet.Conflict, "this revision of the association is not active")
	}

	lock := &s.locks[int(peer.Key[0])%len(s.locks)]
	lock.Lock()
	defer lock.Unlock()

	stored, err := s.load(peer.Node)
	if err != nil && !errors.Is(err, fs.ErrNotExist) { // the host and the other voters have copies
		s.host.Log("associations").Warn("cannot read run receipts", "node", peer.Node, "err", err)
	}

	signed := s.newestBySlot(store.View, peer, slices.Concat(stored, req.Receipts), req.Drop)
	kept := slices.SortedFunc(maps.Values(signed), bytes.Compare)
	isUpdate := len(req.Receipts) > 0 || len(req.Drop) > 0
	if isUpdate && !slices.EqualFunc(kept, stored, bytes.Equal) {
		if err := s.save(peer.Node, kept); err != nil {
			return nil, err
		}
	}
	return &rpc.OnceRunsResponse{Receipt: signed[slot{name: req.Name, active: true}]}, nil
}

// newestBySlot returns the newest valid receipt for each slot, except those of the associations in
// drop. In a tie, the one that comes later in receipts wins.
func (s *ReceiptStore) newestBySlot(v state.View, peer identity.Peer, receipts [][]byte, drop []string) map[slot][]byte {
	signed := map[slot][]byte{}
	newest := map[slot]fleet.AssociationRun{}
	for _, encoded := range receipts {
		r, err := parseReceipt(encoded, peer.Key)
		if err != nil || slices.Contains(drop, r.Name) {
			s.host.Log("associations").Debug("run receipt dropped", "node", peer.Node, "err", err)
			continue
		}
		key := slotOf(v, r.Name, r.Revision)
		if key.name == "" {
			continue // the revision needs no receipt
		}

		old := newest[key]
		order := cmp.Or(cmp.Compare(r.Run.Version, old.Version), cmp.Compare(r.Run.Ended, old.Ended))
		if order >= 0 {
			signed[key] = encoded
			newest[key] = r.Run
		}
	}
	return signed
}

// load returns the signed receipts of a host, without verifying them.
func (s *ReceiptStore) load(node fleet.NodeID) ([][]byte, error) {
	b, err := bounded.ReadFile(filepath.Join(s.files.dir, string(node)), rpc.MaxOnceRuns)
	if err != nil {
		return nil, err
	}

	var receipts [][]byte
	err = wire.Unmarshal(b, &receipts)
	return receipts, err
}

func (s *ReceiptStore) save(node fleet.NodeID, receipts [][]byte) error {
	return s.files.write(string(node), wire.MustMarshal(receipts))
}

// slot is the key under which a receipt is kept, which bounds the number of receipts per host.
// Each association has two slots: one for its active revision, and one for a revision that may
// become active.
type slot struct {
	name   string
	active bool
}

// slotOf returns the zero slot for a revision that needs no receipt.
func slotOf(v state.View, name, revision string) slot {
	d := v.Definition(fleet.AssociationType, name)
	if d == nil || d.Newest().Removed {
		return slot{}
	}
	if active := v.Rollouts(name).Active; active != nil && active.Revision == revision {
		return slot{name: name, active: true}
	}

	// If this release cannot parse the association, keep the receipt: the schedule could be "once".
	if a, err := association.Parse(v.DefinedContent(d.Newest().Content)); err == nil && a.Schedule != fleet.ScheduleOnce {
		return slot{}
	}
	return slot{name: name, active: false}
}
