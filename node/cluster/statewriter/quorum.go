package statewriter

// This file changes the set of voters, the hosts that commit the fleet's log.
//
// That set is recorded twice. trust.json, which is signed with the fleet's root key, lists the
// voters whose signatures hosts accept. Raft's configuration lists the servers that replicate the
// log. The two cannot change atomically, so trust.json changes first and Raft follows:
//
//  1. The client fetches the public keys of each future voter (Candidate). It signs certificates
//     for them, and a new trust.json.
//  2. The leader installs the certificates, and adds each candidate to Raft as a non-voter (admit).
//     A host that stays in this state is called eligible.
//  3. When the candidates have the log, the future voters sign the records of running executions,
//     and the leader commits trust.json (promote).
//  4. The leader adds and removes Raft's voters one at a time (syncVoters). If that is interrupted,
//     Reconcile finishes it.

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"slices"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/wire"
	"fleet/node/peer/rpc"
	"fleet/node/spec/warning"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// Candidate fetches a host's request to become a voter. The host generates quorum and issuing
// keys if it has none. With newIssuer, it generates a new issuing key in addition to the
// current one. The result also has the warnings about making that host a voter.
func (w *Writer) Candidate(ctx context.Context, node fleet.NodeID, newIssuer bool) (*fleet.GetCandidateResult, error) {
	const allowStale = false
	store, err := w.Read(ctx, allowStale)
	if err != nil {
		return nil, err
	}
	n := store.Node(node)
	if n == nil {
		return nil, fleet.Errorf(fleet.NotFound, "host %s not found", node)
	}

	resp, err := rpc.MethodCandidate.Call(ctx, w.cfg.RPC, rpc.Agent(node), &rpc.CandidateRequest{NewIssuer: newIssuer})
	if fleet.KindOf(err) == fleet.Conflict { // the host answered
		return nil, err
	}
	if err != nil {
		return nil, fleet.Errorf(fleet.Unavailable, "cannot fetch the keys that %s (%s) needs as a voter: %w", n.Name, n.Address, err).
			WithHint("check that fleet is running on %s and that the voters can reach %s", n.Name, n.Address)
	}

	level := max(resp.Level, entry.BaseLevel)
	if need := store.Features(); level < need {
		return nil, fleet.Errorf(fleet.Conflict,
			"%s runs a release that supports feature level %d, but the fleet is at level %d: it could not read the log",
			n.Name, level, need).
			WithHint("upgrade fleet on %s, then try again", n.Name)
	}

	warnings := w.CandidateWarnings(ctx, node)
	if resp.System != "" && resp.System != "linux" {
		warnings = append(warnings, warning.VoterNotLinux.With(n.Name))
	}
	return &fleet.GetCandidateResult{Candidate: resp.Candidate, Warnings: warnings}, nil
}

// changeQuorum runs on the leader. It installs root-signed certificates on the candidates and,
// if the request has a new trust.json, updates Raft's voters to match.
//
// Each step is idempotent, so a failed request can be retried. The voters do not change until
// the new trust.json is committed, which requires every candidate to have its certificates and
// the log, and enough of the future voters to be reachable.
func (w *Writer) changeQuorum(ctx context.Context, body []byte) ([]byte, error) {
	done, err := w.lockMembership(ctx)
	if err != nil {
		return nil, err
	}
	defer done()

	var req fleet.ChangeQuorumRequest
	if err := wire.StrictJSON(body, &req); err != nil {
		return nil, fleet.Errorf(fleet.Invalid, "%w", err)
	}
	store := w.cfg.FSM.Store()
	next, err := w.nextTrust(store, req.Trust, req.After)
	if err != nil {
		return nil, err
	}
	if err := w.checkRemovals(next, req.Remove); err != nil {
		return nil, err
	}

	changesTrust := len(req.Trust) > 0
	if changesTrust {
		// Transfer leadership first, so that an outgoing leader writes none of the change to the log.
		if err := w.handOver(ctx, next); err != nil {
			return nil, err
		}
		if err := w.requireOpenPorts(ctx, next); err != nil {
			return nil, err
		}
		if err := w.checkMajority(ctx, next, req.Candidates, req.Force); err != nil {
			return nil, err
		}
	}

	for _, cand := range req.Candidates {
		if err := w.admit(ctx, store, cand); err != nil {
			return nil, err
		}
	}
	var lost []*state.Execution
	if changesTrust {
		lost, err = w.promote(ctx, store, next)
		if err != nil {
			return nil, err
		}
	}

	for _, id := range req.Remove {
		if err := w.cfg.Quorum.RemoveServer(ctx, id); err != nil {
			return nil, fmt.Errorf("remove %s from the quorum: %w", w.cfg.FSM.Store().NodeName(id), err)
		}
	}
	return w.changeQuorumResult(lost)
}

// changeQuorumResult encodes the current quorum as the response to ChangeQuorum. lost are the executions
// that the change has ended.
func (w *Writer) changeQuorumResult(lost []*state.Execution) ([]byte, error) {
	servers, err := w.cfg.Quorum.Servers()
	if err != nil {
		return nil, err
	}

	result := fleet.ChangeQuorumResult{TrustVersion: w.cfg.FSM.Store().Trust().Version}
	for _, s := range servers {
		if s.Voter {
			result.Voters = append(result.Voters, s.ID)
		} else {
			result.Eligible = append(result.Eligible, s.ID)
		}
	}
	slices.Sort(result.Voters)
	slices.Sort(result.Eligible)

	for _, e := range lost {
		result.Warnings = append(result.Warnings, fleet.Warning{
			Message: fmt.Sprintf("run %.8s of %s %s fails, because the new voters have not signed it",
				e.ID, state.DefinitionNoun(e.Type), e.Name),
			Remedy: "check what it left unfinished, and start it again",
		})
	}
	return json.Marshal(result)
}

// lockMembership acquires the lock for quorum changes; done releases it. It waits instead of
// failing at once, because the holder is often the same request, whose caller lost its
// connection, or Reconcile on a leader that was elected during that request.
func (w *Writer) lockMembership(ctx context.Context) (done func(), _ error) {
	ctx, cancel := context.WithTimeout(ctx, membershipWait)
	defer cancel()
	select {
	case w.membership <- struct{}{}:
		return func() { <-w.membership }, nil
	case <-ctx.Done():
		return nil, fleet.Errorf(fleet.Conflict, "another quorum change is in progress").
			WithHint("wait for it to finish; check with: fleet quorum ls")
	}
}

// nextTrust parses the request's trust.json, which must be newer than the committed one or, on
// a retry, identical. If raw is empty, it returns the committed one. after is the version that
// raw is based on, or 0 if unknown.
func (w *Writer) nextTrust(store *state.Store, raw []byte, after uint32) (*identity.Trust, error) {
	current := store.Trust()
	if current == nil {
		return nil, fleet.Errorf(fleet.Unavailable, "the fleet is not initialized yet")
	}
	if len(raw) == 0 || bytes.Equal(raw, current.Raw()) {
		return current, nil
	}

	next, err := identity.ParseTrust(raw, store.Fleet().Root)
	if err != nil {
		return nil, err
	}
	if err := current.CheckRoot(next.Succession); err != nil {
		return nil, err
	}

	if next.Version <= current.Version {
		return nil, fleet.Errorf(fleet.Conflict,
			"the signed trust.json has version %d, but the fleet has version %d", next.Version, current.Version).
			WithHint("another change was committed first: run the command again")
	}
	if after != 0 && after != current.Version {
		return nil, fleet.Errorf(fleet.Conflict,
			"the signed trust.json is based on version %d, but the fleet now has version %d", after, current.Version).
			WithHint("another change was committed first: check fleet quorum ls, then run the command again")
	}
	if next.Epoch != current.Epoch {
		return nil, fleet.Errorf(fleet.Conflict,
			"the signed trust.json has epoch %d, but the fleet has epoch %d: only a forced recovery changes the epoch",
			next.Epoch, current.Epoch)
	}
	return next, nil
}

// checkRemovals rejects the removal of a current or future voter.
func (w *Writer) checkRemovals(next *identity.Trust, remove []fleet.NodeID) error {
	voters, err := w.currentVoters()
	if err != nil {
		return err
	}
	for _, id := range remove {
		if next.HasVoter(id) || slices.Contains(voters, id) {
			return fleet.Errorf(fleet.Invalid, "%s is a voter: removing it requires a trust.json that does not list it",
				w.cfg.FSM.Store().NodeName(id))
		}
	}
	return nil
}

// admit installs a candidate's certificates and adds it to Raft as a non-voter.
func (w *Writer) admit(ctx context.Context, store *state.Store, cand fleet.NewVoter) error {
	n := store.Node(cand.InstanceId)
	if n == nil {
		return fleet.Errorf(fleet.NotFound, "host %s not found", cand.InstanceId)
	}

	_, err := rpc.MethodInstallQuorum.Call(ctx, w.cfg.RPC, rpc.Agent(n.ID), &rpc.InstallQuorumRequest{
		QuorumCert: cand.QuorumCertificate,
		IssuerCert: cand.IssuerCertificate,
		Trust:      store.Trust().Raw(),
	})
	if err != nil {
		return fleet.Errorf(fleet.KindOf(err), "%s (%s) did not accept its quorum certificate: %w", n.Name, n.Address, err)
	}
	key, err := keyToRecord(cand)
	if err != nil {
		return err
	}
	if err := w.cfg.Quorum.AddNonvoter(ctx, n.ID, key); err != nil {
		return fmt.Errorf("replicate the log to %s: %w", n.Name, err)
	}
	w.cfg.Logger.Info("installed quorum certificates on a host", "peer", n.ID)

	// A new member gets its state from the leader alone, so it must confirm that state with the voters.
	// That is unnecessary if one voter's signature is enough (K is 1), or if the host already votes.
	if trust := store.Trust(); trust.K == 1 || trust.HasVoter(n.ID) {
		return nil
	}
	return w.commitMarks(ctx, store)
}

// commitMarks commits a Marks entry, at which a new quorum member compares its state with the voters'.
func (w *Writer) commitMarks(ctx context.Context, store *state.Store) error {
	marks, err := w.cfg.Quorum.Marks()
	if err != nil {
		return err
	}

	// Do not advance fleet time, because this change may replace a voter whose clock is wrong.
	body := &entry.Marks{Stamp: store.LastStamp(), Marks: marks}
	log, err := entry.Encode(body)
	if err != nil {
		return err
	}
	_, err = w.commit(ctx, body, log)
	return err
}

// promote commits the new trust.json and updates Raft's voters to match. It returns the executions that
// this ends.
func (w *Writer) promote(ctx context.Context, store *state.Store, next *identity.Trust) (lost []*state.Execution, err error) {
	if err := w.awaitNewVoters(ctx, next); err != nil {
		return nil, err
	}

	// On a retry, trust.json may already be committed.
	if next.Version != store.Trust().Version {
		if err := w.copyLeavingVoterFiles(ctx, store.Trust(), next); err != nil {
			return nil, err
		}

		// Once this is committed, Reconcile finishes the change even if the caller disconnects or this
		// leader fails.
		commit := func() error {
			_, err := w.propose(ctx, &entry.Trust{Stamp: w.cfg.Now().UnixNano(), Trust: next.Raw()})
			return err
		}
		lost, err = w.cfg.HandOverRuns(ctx, next, commit)
		if err != nil {
			return nil, err
		}
	}
	return lost, w.syncVoters(ctx, next)
}

// awaitNewVoters waits until the voters that next adds have the log.
func (w *Writer) awaitNewVoters(ctx context.Context, next *identity.Trust) error {
	servers, err := w.cfg.Quorum.Servers()
	if err != nil {
		return err
	}
	voting := map[fleet.NodeID]bool{}
	for _, s := range servers {
		voting[s.ID] = s.Voter
	}

	for _, v := range next.Voters {
		votes, known := voting[v.Node]
		if !known {
			return fleet.Errorf(fleet.Invalid, "the signed trust.json lists %s, which is not a voter or a candidate",
				w.cfg.FSM.Store().NodeName(v.Node))
		}
		if votes {
			continue // an offline voter must not block its own replacement
		}
		if err := w.awaitCandidate(ctx, v.Node); err != nil {
			return err
		}
	}
	return nil
}
