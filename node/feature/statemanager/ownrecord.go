package statemanager

// Templates use the host's name and labels. These can decide what root does, so a host accepts
// them only from k voters. It keeps a copy for scheduled runs without a quorum.

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/sleep"
	"fleet/node/lib/wire"
	"fleet/node/peer/rpc"
	"fleet/node/spec/association"
)

const (
	ownFile           = "record"
	ownRecordAttempts = 5 // enough to outlast a leader election
)

// storedRecord is the content of ownFile.
type storedRecord struct {
	Format uint8         `msgpack:"v"`
	Node   fleet.NodeID  `msgpack:"n"`
	Record rpc.OwnRecord `msgpack:"r"`

	// OfList is the record that belongs to the host's list, if a command has fetched a newer one since.
	OfList *rpc.OwnRecord `msgpack:"l,omitempty"`
}

// ownRecord runs on a voter, and returns the name and labels of the calling host.
func (a *Assigner) ownRecord(ctx context.Context, peer identity.Peer, _ *rpc.Empty) (*rpc.OwnRecord, error) {
	store, err := a.host.Read(ctx)
	if err != nil {
		return nil, err
	}
	n := store.Node(peer.Node)
	if n == nil {
		return nil, fleet.Errorf(fleet.Unavailable, "this voter does not know host %s", peer.Node)
	}
	return &rpc.OwnRecord{Epoch: store.Trust().Epoch, Index: n.Index, Name: n.Name, Labels: n.Labels}, nil
}

// OwnRecord returns this host's name and labels. For a scheduled run, a copy is enough if it is
// as new as the list of associations.
func (rec *Reconciler) OwnRecord(ctx context.Context, scheduled bool) (*rpc.OwnRecord, error) {
	select {
	case rec.asking <- struct{}{}:
		defer func() { <-rec.asking }()
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}

	rec.mu.Lock()
	list := rec.list
	rec.mu.Unlock()

	stored, readErr := rec.files.read(ownFile) // a missing or unreadable copy is replaced below
	if scheduled && readErr == nil {
		if r := rec.parseCurrentCopy(stored, list); r != nil {
			return r, nil
		}
	}

	r, err := rec.fetchOwnRecord(ctx)
	for attempt := 1; err != nil && attempt < ownRecordAttempts; attempt++ {
		if !sleep.For(ctx, pauseAfterNone) {
			break
		}
		r, err = rec.fetchOwnRecord(ctx)
	}
	if err != nil {
		return nil, fmt.Errorf("cannot get this host's name and labels from the voters: %w", err)
	}

	fetched := storedRecord{Format: recordFormat, Node: rec.host.ID(), Record: *r}
	if r.Index > list.Labels {
		fetched.OfList = rec.parseExactCopy(stored, list)
	}
	encoded := wire.MustMarshal(&fetched)
	if !bytes.Equal(encoded, stored) {
		rec.disk.RLock()
		defer rec.disk.RUnlock()
		if err := rec.files.write(ownFile, encoded); err != nil {
			rec.log.Warn("failed to store this host's labels", "err", err)
		}
	}
	return r, nil
}

// parseCurrentCopy parses the content of ownFile. It returns nil if that is damaged, belongs to
// another host, or is older than the list.
func (rec *Reconciler) parseCurrentCopy(content []byte, list *association.List) *rpc.OwnRecord {
	var stored storedRecord
	if err := wire.Unmarshal(content, &stored); err != nil {
		return nil
	}
	if stored.Format != recordFormat || stored.Node != rec.host.ID() {
		return nil
	}

	// Index and list.Labels are both the log index of the last change to this host. They are
	// comparable only within an epoch, because a restore resets their order.
	if stored.Record.Epoch != list.Epoch || stored.Record.Index < list.Labels {
		return nil
	}
	if stored.OfList != nil && stored.OfList.Index == list.Labels {
		return stored.OfList
	}
	return &stored.Record
}

// parseExactCopy is like parseCurrentCopy, but also rejects a copy that is newer than the list.
func (rec *Reconciler) parseExactCopy(content []byte, list *association.List) *rpc.OwnRecord {
	if r := rec.parseCurrentCopy(content, list); r != nil && r.Index == list.Labels {
		return r
	}
	return nil
}

// ownRecordAt returns the name and labels that this host had for a list, or nil if it has no such copy.
func (rec *Reconciler) ownRecordAt(list *association.List) *rpc.OwnRecord {
	stored, err := rec.files.read(ownFile)
	if err != nil {
		return nil
	}
	return rec.parseExactCopy(stored, list)
}

// refreshOwnRecord keeps the copy current, if a run has ever needed one.
func (rec *Reconciler) refreshOwnRecord(ctx context.Context) {
	if _, err := rec.files.read(ownFile); err != nil {
		return
	}
	const scheduled = true // a current copy needs no request
	if _, err := rec.OwnRecord(ctx, scheduled); err != nil {
		rec.log.Info("failed to update this host's labels", "err", err)
	}
}

// fetchOwnRecord asks the voters in turn, until k have returned the same record.
func (rec *Reconciler) fetchOwnRecord(ctx context.Context) (*rpc.OwnRecord, error) {
	var failure error
	votes := map[string]int{}
	for _, voter := range rec.rankedVoters() {
		r, err := rpc.MethodOwnRecord.Call(ctx, rec.host.RPC(), rpc.QuorumHost(voter), &rpc.Empty{})
		if err != nil {
			failure = cmp.Or(failure, err)
			continue
		}

		key := fmt.Sprintf("%#v", *r) // the record contains a map, so it cannot be a key itself
		votes[key]++
		if votes[key] >= rec.host.Trust().K {
			return r, nil
		}
	}
	return nil, cmp.Or(failure, errors.New("their answers differ"))
}
