package scheduler

// A voter signs only bytes that it derived itself.

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"fleet/node/command/cosign"
	"fleet/node/command/derive"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/sleep"
	"fleet/node/peer/rpc"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// maxWait is how long a voter waits for its own clock to reach a due time.
const maxWait = 3 * time.Second

// Answer registers the RPC handler that signs records for the leader.
func (s *Scheduler) Answer(server *rpc.Server) { rpc.MethodDerive.Handle(server, s.Sign) }

// Sign derives the record that the leader asks for, and signs it if this voter's clocks agree.
func (s *Scheduler) Sign(ctx context.Context, _ identity.Peer, req *rpc.DeriveRequest) (*rpc.DeriveResponse, error) {
	if err := s.host.FSM().WaitApplied(ctx, req.Index); err != nil {
		return nil, fleet.Errorf(fleet.Unavailable, "it has not caught up with the log: %w", err)
	}
	if off := max(s.host.Now().Sub(time.Unix(0, req.Time)).Abs(), s.host.Stamp().Sub(time.Unix(0, req.Stamp)).Abs()); off > cosign.Freshness {
		return nil, fleet.Errorf(fleet.Expired, "its clock differs from the leader's by %s", off.Round(time.Second))
	}
	offline := make(map[fleet.NodeID]bool, len(req.Offline))
	for _, id := range req.Offline {
		offline[id] = true
	}
	doubtful := make(map[uint32]bool, len(req.Doubtful))
	for _, key := range req.Doubtful {
		doubtful[key] = true
	}
	e, err := s.derive(ctx, s.host.FSM().Store().Snapshot(), req, derive.Input{
		Like:     s.voterLike(ctx, req),
		Offline:  func(id fleet.NodeID) bool { return offline[id] },
		Doubtful: func(key uint32, _ *fleet.Command, _ *fleet.Invocation) bool { return doubtful[key] },
		Output: func(key uint32, c *fleet.Command, row *fleet.Invocation) ([]byte, error) {
			if doubtful[key] {
				return nil, derive.ErrOutputLost
			}
			return stdout(ctx, s.host, c, row)
		},
	})
	if err != nil {
		return nil, err
	}
	if e == nil {
		return nil, fleet.Errorf(fleet.Conflict, "it finds nothing due")
	}
	d, err := entry.ParseDerived(e.Record)
	if err != nil {
		return nil, err
	}
	if early := time.Unix(0, d.Execution.Due).Sub(s.host.Now()); req.Window != "" && early > 0 && (early > maxWait || !sleep.For(ctx, early)) {
		return nil, fleet.Errorf(fleet.Conflict, "by its clock the window is due in %s", early.Round(time.Second))
	}
	return sign(s.host.QuorumKey(), e), nil
}

func sign(key identity.PrivateKey, e *entry.Derive) *rpc.DeriveResponse {
	resp := &rpc.DeriveResponse{Signature: key.Sign(identity.UseDerived, e.Record)}
	if e.Effect != nil {
		resp.Effect = key.Sign(identity.UseEffect, e.Effect.Attestation.Statement)
	}
	return resp
}

// add adds a voter's signatures to an entry.
func add(e *entry.Derive, voter fleet.PublicKey, resp *rpc.DeriveResponse) {
	e.Signatures = append(e.Signatures, identity.KeySignature{Key: voter.ID(), Signature: resp.Signature})
	if e.Effect != nil {
		a := &e.Effect.Attestation
		a.Signatures = append(a.Signatures, identity.KeySignature{Key: voter.ID(), Signature: resp.Effect})
	}
}

// collect adds the signatures of k voters to an entry that this voter derived.
func (s *Scheduler) collect(ctx context.Context, trust *identity.Trust, e *entry.Derive, req *rpc.DeriveRequest) error {
	key := s.host.QuorumKey()
	if add(e, key.Public(), sign(key, e)); trust.K <= 1 && (&state.Execution{Record: e.Record, Signatures: e.Signatures}).SignedBy(trust) {
		return nil
	}
	type vote struct {
		voter fleet.PublicKey
		resp  *rpc.DeriveResponse
		err   error
	}
	ctx, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	defer wg.Wait()
	defer cancel()
	votes, asked := make(chan vote, len(trust.Voters)), 0
	for _, voter := range trust.Voters {
		if voter.Key == key.Public() {
			continue
		}
		asked++
		wg.Go(func() {
			resp, err := rpc.MethodDerive.Call(ctx, s.host.QuorumRPC(), rpc.QuorumHost(voter.Node), req)
			if err == nil && (!identity.Verify(voter.Key, identity.UseDerived, e.Record, resp.Signature) ||
				e.Effect != nil && !identity.Verify(voter.Key, identity.UseEffect, e.Effect.Attestation.Statement, resp.Effect)) {
				err = errors.New("it derives a different step; compare the releases and time zone data of the voters")
			}
			if err != nil {
				votes <- vote{err: fmt.Errorf("%s did not sign: %w", s.host.FSM().Store().NodeName(voter.Node), err)}
				return
			}
			votes <- vote{voter: voter.Key, resp: resp}
		})
	}
	err := errors.New("this host is not a voter")
	var spareTimeout <-chan time.Time
	for i := range asked {
		select {
		case <-spareTimeout:
			return nil
		case v := <-votes:
			if v.err == nil {
				if add(e, v.voter, v.resp); len(e.Signatures) > trust.K || !mayWaitLong(e) {
					return nil
				}
				spareTimeout = time.After(spareWait)
			} else if i == 0 { // keep the first error: a rejection arrives before a timeout, and is more informative
				err = v.err
			}
		}
	}
	if spareTimeout != nil {
		return nil
	}
	return err
}

// spareWait is how long the leader waits for one more signature than it needs.
const spareWait = 250 * time.Millisecond

// mayWaitLong reports whether a record may stay current long enough to need a spare signature.
// The spare keeps the record endorsed if one of its signers is replaced.
func mayWaitLong(e *entry.Derive) bool {
	if e.Command != nil || e.Effect != nil {
		return false
	}
	d, err := entry.ParseDerived(e.Record)
	return err == nil && d.Execution.Run != nil && d.Execution.Open()
}
