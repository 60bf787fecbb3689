package scheduler

// Scheduled work has no operator to sign it, and the leader alone must not be able to start
// commands. So each change to a run is a record that k voters must sign (identity.Trust.K).
//
// The leader computes (derives) the record from the replicated state, but does not send it to the
// other voters. It sends only the inputs that are not in the state, such as its time and the hosts
// that it finds offline. Each voter derives the record again, and signs its own result. Thus a
// signature fits the leader's record only if both got the same bytes.
//
// A record can come with an effect, such as a label change, which has its own signatures.

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"fleet/node/command/cosign"
	"fleet/node/command/engine"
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
	if err := entry.CheckFleetLevel(s.host.FSM().Store().Features()); err != nil {
		return nil, err
	}

	// There are two clocks: the wall clock drives schedules, and fleet time (the stamp) drives
	// commands and permissions.
	clockOffset := s.host.Now().Sub(time.Unix(0, req.Time))
	stampOffset := s.host.Stamp().Sub(time.Unix(0, req.Stamp))
	if off := max(clockOffset.Abs(), stampOffset.Abs()); off > cosign.Freshness {
		return nil, fleet.Errorf(fleet.Expired, "its clock differs from the leader's by %s", off.Round(time.Second))
	}

	e, err := s.derive(ctx, s.host.FSM().Store().Snapshot(), req, s.voterInput(ctx, req))
	if err != nil {
		return nil, err
	}
	if e == nil {
		return nil, fleet.Errorf(fleet.Conflict, "it finds nothing due")
	}
	derived, err := entry.ParseDerived(e.Record)
	if err != nil {
		return nil, err
	}

	// The record was derived with the leader's time, which alone must not start a window early.
	early := time.Unix(0, derived.Execution.Due).Sub(s.host.Now())
	if req.Window != "" && early > 0 {
		if early > maxWait || !sleep.For(ctx, early) {
			return nil, fleet.Errorf(fleet.Conflict, "by its clock the window is due in %s", early.Round(time.Second))
		}
	}
	return sign(s.host.QuorumKey(), e), nil
}

// voterInput returns an Input with the leader's findings about the hosts.
func (s *Scheduler) voterInput(ctx context.Context, req *rpc.DeriveRequest) engine.Input {
	offline := make(map[fleet.NodeID]bool, len(req.Offline))
	for _, id := range req.Offline {
		offline[id] = true
	}
	doubtful := make(map[uint32]bool, len(req.Doubtful))
	for _, key := range req.Doubtful {
		doubtful[key] = true
	}

	return engine.Input{
		Like:     s.voterLike(ctx, req),
		Offline:  func(id fleet.NodeID) bool { return offline[id] },
		Doubtful: doubtful,
		Output: func(key uint32, c *fleet.Command, row *fleet.Invocation) ([]byte, error) {
			if doubtful[key] {
				return nil, engine.ErrOutputLost
			}
			return readStdout(ctx, s.host, c, row)
		},
	}
}

func sign(key identity.PrivateKey, e *entry.Derive) *rpc.DeriveResponse {
	resp := &rpc.DeriveResponse{Signature: key.Sign(identity.UseDerived, e.Record)}
	if e.Effect != nil {
		resp.Effect = key.Sign(identity.UseEffect, e.Effect.Attestation.Statement)
	}
	return resp
}

// addSignatures adds a voter's signatures to an entry.
func addSignatures(e *entry.Derive, voter fleet.PublicKey, resp *rpc.DeriveResponse) {
	e.Signatures = append(e.Signatures, identity.KeySignature{Key: voter.ID(), Signature: resp.Signature})
	if e.Effect != nil {
		a := &e.Effect.Attestation
		a.Signatures = append(a.Signatures, identity.KeySignature{Key: voter.ID(), Signature: resp.Effect})
	}
}

// A vote is a voter's verified signatures, or the reason why it did not sign.
type vote struct {
	voter fleet.PublicKey
	resp  *rpc.DeriveResponse
	err   error
}

// collectSignatures adds the signatures of k voters to an entry that this voter derived.
func (s *Scheduler) collectSignatures(ctx context.Context, trust *identity.Trust, e *entry.Derive, req *rpc.DeriveRequest) error {
	key := s.host.QuorumKey()
	addSignatures(e, key.Public(), sign(key, e))
	signed := &state.Execution{Record: e.Record, Signatures: e.Signatures}
	if trust.K <= 1 && signed.SignedBy(trust) {
		return nil
	}

	ctx, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	defer wg.Wait()
	defer cancel()

	votes := make(chan vote, len(trust.Voters))
	asked := 0
	for _, voter := range trust.Voters {
		if voter.Key == key.Public() {
			continue
		}
		asked++
		wg.Go(func() { votes <- s.askVoter(ctx, voter, e, req) })
	}
	return awaitVotes(e, votes, asked, trust.K)
}

// askVoter has another voter derive and sign e.
func (s *Scheduler) askVoter(ctx context.Context, voter identity.TrustVoter, e *entry.Derive, req *rpc.DeriveRequest) vote {
	resp, err := rpc.MethodDerive.Call(ctx, s.host.QuorumRPC(), rpc.QuorumHost(voter.Node), req)
	if err == nil && !validSignatures(e, voter.Key, resp) {
		err = errors.New("it derives a different step; compare the releases and time zone data of the voters")
	}
	if err != nil {
		return vote{err: fmt.Errorf("%s did not sign: %w", s.host.FSM().Store().NodeName(voter.Node), err)}
	}
	return vote{voter: voter.Key, resp: resp}
}

// validSignatures reports whether resp has the voter's signatures on the record and effect of e.
func validSignatures(e *entry.Derive, voter fleet.PublicKey, resp *rpc.DeriveResponse) bool {
	if !identity.Verify(voter, identity.UseDerived, e.Record, resp.Signature) {
		return false
	}
	return e.Effect == nil || identity.Verify(voter, identity.UseEffect, e.Effect.Attestation.Statement, resp.Effect)
}

// awaitVotes adds other voters' signatures to e. One is enough, because k is at most 2, and the
// leader has already signed. If the record needs a spare signature (see mayWaitLong), it waits up
// to spareWait for a second one, but succeeds without it.
func awaitVotes(e *entry.Derive, votes <-chan vote, asked, k int) error {
	var firstErr error
	enough := false
	var spareTimeout <-chan time.Time // starts once there are enough signatures
	for range asked {
		select {
		case <-spareTimeout:
			return nil
		case v := <-votes:
			if v.err != nil {
				// A rejection arrives before a timeout, and is more informative.
				if firstErr == nil {
					firstErr = v.err
				}
				continue
			}

			addSignatures(e, v.voter, v.resp)
			hasSpare := len(e.Signatures) > k
			if hasSpare || !mayWaitLong(e) {
				return nil
			}
			enough = true
			spareTimeout = time.After(spareWait)
		}
	}

	switch {
	case enough:
		return nil
	case firstErr != nil:
		return firstErr
	}
	// There was no other voter to ask, and this host's own signature was not enough.
	return errors.New("this host is not a voter")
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
