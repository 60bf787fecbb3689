package scheduler

// This file keeps executions running through a change of voters.
//
// A record counts only while k current voters have signed it (state.View.Endorsed), because former
// voters can forge records at any later time. So before the change is committed, the leader repeats each
// record that would stop counting, with signatures of both the current and the future voters. A future
// voter already has the log, and signs only a record that is endorsed in its own state.

import (
	"cmp"
	"context"
	"errors"
	"math"
	"slices"
	"sync"
	"time"

	"fleet/node/command/engine"
	"fleet/node/identity"
	"fleet/node/lib/sleep"
	"fleet/node/peer/rpc"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

const (
	// handOverTime is the longest that executions delay a change, which may be the urgent replacement of
	// a dead voter.
	handOverTime  = 20 * time.Second
	handOverRetry = time.Second

	allProposals = math.MaxInt32 // the size of Scheduler.proposing
)

// HandOver has the voters of next sign the records of the open executions, and then calls commit, which
// must put next into the log. It calls commit even if they do not sign, and returns the executions that
// the change therefore ends.
func (s *Scheduler) HandOver(ctx context.Context, next *identity.Trust, commit func() error) (lost []*state.Execution, _ error) {
	signing, cancel := context.WithTimeout(ctx, handOverTime)
	defer cancel()

	resume, err := s.endorseAll(signing, next)
	if err == nil {
		defer resume()
	} else {
		s.host.Log("scheduler").Warn("the future voters did not sign all running executions", "err", err)
	}

	lost = endedBy(s.host.FSM().Store().Snapshot(), next)
	return lost, commit()
}

// endedBy returns the open executions that are endorsed now, but not under next.
func endedBy(store *state.Store, next *identity.Trust) []*state.Execution {
	return slices.DeleteFunc(store.OpenExecutions(), func(e *state.Execution) bool {
		return !store.Endorsed(e) || e.SignedBy(next)
	})
}

// endorseAll tries until ctx is done to have every open execution endorsed under next. If it succeeds, no
// execution advances until the caller resumes them, because a new record could lack those signatures.
func (s *Scheduler) endorseAll(ctx context.Context, next *identity.Trust) (resume func(), _ error) {
	resume = func() { s.proposing.Release(allProposals) }
	for {
		if err := s.proposing.Acquire(ctx, allProposals); err != nil {
			return nil, err
		}

		var firstErr error
		for _, e := range endedBy(s.host.FSM().Store().Snapshot(), next) {
			firstErr = cmp.Or(firstErr, s.endorse(ctx, e.ID, next))
		}
		if firstErr == nil {
			return resume, nil
		}

		// Let executions advance in between. A rollout that was just paused, for example, must halt before its
		// record can be repeated.
		resume()
		if !sleep.For(ctx, handOverRetry) {
			return nil, firstErr
		}
	}
}

// endorse repeats the record of an execution, with the signatures that both the current trust.json and
// next require.
func (s *Scheduler) endorse(ctx context.Context, id string, next *identity.Trust) error {
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}

	req := &rpc.DeriveRequest{
		Execution: id,
		Repeat:    true,
		Index:     s.host.FSM().Applied(),
		Time:      s.host.Now().UnixNano(),
		Stamp:     s.host.Stamp().UnixNano(),
	}
	store := s.host.FSM().Store().Snapshot()
	e, err := s.derive(ctx, store, req, engine.Input{})
	if err != nil || e == nil {
		return err
	}

	if err := s.collectForAll(ctx, []*identity.Trust{store.Trust(), next}, e, req); err != nil {
		return err
	}
	return s.commit(ctx, e)
}

// collectForAll is like collectSignatures, but adds those of k voters of each of several trust.json versions.
func (s *Scheduler) collectForAll(ctx context.Context, versions []*identity.Trust, e *entry.Derive, req *rpc.DeriveRequest) error {
	key := s.host.QuorumKey()
	addSignatures(e, key.Public(), sign(key, e))
	wanted := wantedSigners(versions, e)

	ctx, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	defer wg.Wait()
	defer cancel()

	asked := len(wanted)
	votes := make(chan vote, asked)
	for _, voter := range wanted {
		wg.Go(func() { votes <- s.askVoter(ctx, voter, e, req) })
	}

	var failures []error
	for range asked {
		v := <-votes
		if v.err != nil {
			failures = append(failures, v.err)
			continue
		}

		// An entry has room for only a few signatures, so add none that is no longer needed.
		if slices.ContainsFunc(wanted, func(voter identity.TrustVoter) bool { return voter.Key == v.voter }) {
			addSignatures(e, v.voter, v.resp)
			wanted = wantedSigners(versions, e)
		}
		if len(wanted) == 0 {
			return nil
		}
	}
	return errors.Join(failures...)
}

// wantedSigners returns the voters that have not signed e, from those versions that need more signatures.
func wantedSigners(versions []*identity.Trust, e *entry.Derive) (wanted []identity.TrustVoter) {
	record := &state.Execution{Record: e.Record, Signatures: e.Signatures}
	for _, trust := range versions {
		if record.SignedBy(trust) {
			continue
		}
		for _, voter := range trust.Voters {
			signed := slices.ContainsFunc(e.Signatures, func(s identity.KeySignature) bool { return s.Key == voter.Key.ID() })
			if !signed && !slices.Contains(wanted, voter) {
				wanted = append(wanted, voter)
			}
		}
	}
	return wanted
}
