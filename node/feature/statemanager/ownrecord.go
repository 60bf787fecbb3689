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
}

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
func (k *Reconciler) OwnRecord(ctx context.Context, scheduled bool) (*rpc.OwnRecord, error) {
	k.asking.Lock()
	defer k.asking.Unlock()
	k.mu.Lock()
	list := k.list
	k.mu.Unlock()

	var held storedRecord
	b, err := k.files.read(ownFile)
	if scheduled && err == nil && wire.Unmarshal(b, &held) == nil {
		usable := held.Format == recordFormat && held.Node == k.host.ID()
		current := held.Record.Epoch == list.Epoch && held.Record.Index >= list.Labels
		if usable && current {
			return &held.Record, nil
		}
	}

	r, err := k.fetchOwnRecord(ctx)
	for attempt := 1; err != nil && attempt < ownRecordAttempts; attempt++ {
		if !sleep.For(ctx, pauseAfterNone) {
			break
		}
		r, err = k.fetchOwnRecord(ctx)
	}
	if err != nil {
		return nil, fmt.Errorf("cannot get this host's name and labels from the voters: %w", err)
	}

	if now := wire.MustMarshal(&storedRecord{recordFormat, k.host.ID(), *r}); !bytes.Equal(now, b) {
		k.disk.RLock()
		defer k.disk.RUnlock()
		if err := k.files.write(ownFile, now); err != nil {
			k.log.Warn("failed to store this host's labels", "err", err)
		}
	}
	return r, nil
}

// refreshOwnRecord keeps the copy current, if a template has ever needed one.
func (k *Reconciler) refreshOwnRecord(ctx context.Context) {
	if _, err := k.files.read(ownFile); err != nil {
		return
	}
	if _, err := k.OwnRecord(ctx, true); err != nil {
		k.log.Info("failed to update this host's labels", "err", err)
	}
}

func (k *Reconciler) fetchOwnRecord(ctx context.Context) (*rpc.OwnRecord, error) {
	var failure error
	votes := map[string]int{}
	for _, voter := range k.rankedVoters() {
		r, err := rpc.MethodOwnRecord.Call(ctx, k.host.RPC(), rpc.QuorumHost(voter), &rpc.Empty{})
		if fleet.KindOf(err) == fleet.NotFound {
			err = errors.New("a voter needs an upgrade")
		}
		if err != nil {
			failure = cmp.Or(failure, err)
			continue
		}

		key := fmt.Sprintf("%#v", *r)
		votes[key]++
		if votes[key] >= k.host.Trust().K {
			return r, nil
		}
	}
	return nil, cmp.Or(failure, errors.New("their answers differ"))
}
