package recordings

// This file has a voter's RPC handlers for session recordings. A host sends a recording as numbered,
// encrypted chunks. Any voter accepts a chunk, stores it, and copies it to one other voter.

import (
	"cmp"
	"context"
	"io"
	"time"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/wire"
	"fleet/node/peer/rpc"
)

// Answer registers the RPC handlers that store, replicate and read recordings.
func (k *Store) Answer(s *rpc.Server) {
	k.registerSummaryHandlers(s)
	rpc.MethodRecord.Handle(s, k.handleRecord)
	rpc.MethodReportGroups.Handle(s, k.handleReportGroups)
	rpc.MethodCopyRecord.Handle(s, func(_ context.Context, _ identity.Peer, req *rpc.RecordRequest) (*rpc.Empty, error) {
		return &rpc.Empty{}, k.appendChunk(req)
	})
	rpc.MethodReadRecord.Handle(s, k.handleReadRecord)
}

// handleReadRecord sends this voter's chunks of a recording to the voter that merges them.
func (k *Store) handleReadRecord(_ context.Context, _ identity.Peer, head []byte, _ io.Reader, w io.Writer) error {
	var h rpc.RecordHead
	if err := wire.Unmarshal(head, &h); err != nil {
		return err
	}
	f, err := k.open(h.Command)
	if err != nil {
		return err
	}
	defer f.Close() //nolint:errcheck // only read
	_, err = io.Copy(w, f)
	return err
}

// handleRecord stores a chunk from a host, and answers whether the session may continue.
//
// A session ends when its operator loses permission, and the host learns of that from these answers.
// If it has no output to send, it polls with an empty chunk.
func (k *Store) handleRecord(ctx context.Context, peer identity.Peer, req *rpc.RecordRequest) (*rpc.RecordResponse, error) {
	if req.Held != nil {
		return k.answerHeld(ctx, peer.Node, req)
	}
	if len(req.Sealed) == 0 {
		return k.answerPoll(ctx, peer.Node, req.Command)
	}

	// Only the session's own host may add to its recording.
	command, err := k.sessionOf(peer.Node, req.Command)
	if err != nil {
		return nil, err
	}

	// Store the chunk before checking access, so that a revoked session's last output is kept.
	if err := k.acceptChunk(ctx, command, req); err != nil {
		return nil, err
	}
	return SessionTerms(k.host.Store().Snapshot().View, command, k.host.Stamp().UnixNano())
}

// answerPoll answers whether a session on a host may continue.
func (k *Store) answerPoll(ctx context.Context, host fleet.NodeID, session fleet.CommandID) (*rpc.RecordResponse, error) {
	// A voter that is behind can still end a session for a reason that it knows of. So catchUpErr is
	// returned only if the session would otherwise continue.
	catchUpErr := k.catchUp(ctx)

	command, err := k.sessionOf(host, session)
	upToDate := catchUpErr == nil
	if upToDate && fleet.KindOf(err) == fleet.NotFound {
		return nil, errUnknownSession()
	}
	if err != nil {
		return nil, err
	}

	store := k.host.Store().Snapshot()
	terms, err := SessionTerms(store.View, command, k.host.Stamp().UnixNano())
	if !IsRevoked(err) && wasKilled(store, command) { // the host may have missed the Cancel
		return nil, errKilled()
	}
	return terms, cmp.Or(err, catchUpErr)
}

// answerHeld answers whether a personal account may keep what a session gave it. That does not need the
// session's command, which a busy fleet deletes after an hour.
func (k *Store) answerHeld(ctx context.Context, host fleet.NodeID, req *rpc.RecordRequest) (*rpc.RecordResponse, error) {
	// A voter that is behind might not know the signer yet, and would take them for revoked.
	if err := k.catchUp(ctx); err != nil {
		return nil, err
	}

	store := k.host.Store().Snapshot()
	if command := store.Command(req.Command); command != nil && wasKilled(store, command) {
		return nil, errKilled()
	}
	return heldTerms(store.View, host, req.Held, k.host.Stamp().UnixNano())
}

// acceptChunk stores a chunk on this voter and on one other.
func (k *Store) acceptChunk(ctx context.Context, c *fleet.Command, req *rpc.RecordRequest) error {
	if err := k.appendChunk(req); err != nil {
		return err
	}
	if req.N == 0 { // a recording that release 0.2.0 left on a host has no summary
		if err := k.addFromCommand(&fleet.SessionSummary{CommandId: c.ID, Recorded: fleet.RecordedYes}, c); err != nil {
			k.host.Log("recordings").Warn("cannot index a recording", "session", c.ID, "err", err)
		}
	}
	return replicate(ctx, k.host, rpc.MethodCopyRecord, req)
}

// catchUp waits until this voter knows of every committed revocation. If it fails, the host
// must ask another voter.
func (k *Store) catchUp(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	if _, err := k.host.Read(ctx); err != nil {
		return fleet.Errorf(fleet.Unavailable, "this voter may not know of a revocation: %v", err)
	}
	return nil
}

// copyHedgeDelay is how long to wait for a voter before trying another.
const copyHedgeDelay = 500 * time.Millisecond

// replicate stores a chunk or summary on one other voter. It does nothing in a single-voter fleet.
func replicate[Req any](ctx context.Context, h Host, method rpc.Op[Req, rpc.Empty], req *Req) error {
	others := h.OtherVoters()
	if len(others) == 0 {
		return nil
	}
	if _, err := rpc.CallAnyVoter(ctx, method, h.QuorumRPC(), others, copyHedgeDelay, req); err != nil {
		return fleet.Errorf(fleet.Unavailable, "cannot store the recording on a second voter: %w", err)
	}
	return nil
}
