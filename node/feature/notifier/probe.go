package notifier

// This file serves "fleet notify test". Any voter can become the leader, and each one reports outages,
// so a notification works only if all of them reach its sink.

import (
	"context"
	"sync"
	"time"

	"fleet/node/feature/events"
	"fleet/node/feature/sinks"
	"fleet/node/fleet"
	"fleet/node/peer/rpc"
	"fleet/node/spec/notification"
	"fleet/raftfsm/state"
)

const testTime = 40 * time.Second

// Answer registers the RPC by which other voters ask this one to send a test event.
func (n *Notifier) Answer(s *rpc.Server) {
	rpc.MethodTestSink.Handle(s, rpc.IgnorePeer(func(ctx context.Context, req *rpc.TestSinkRequest) (*rpc.Empty, error) {
		if _, err := fleet.ParseCommandID(req.ID); err != nil {
			return nil, err
		}
		return &rpc.Empty{}, n.test(ctx, req.Name, req.ID)
	}))
}

// VoterTest is the outcome of one voter's test event.
type VoterTest struct {
	Voter   fleet.NodeID
	EventID string
	Err     error // names no voter, because the caller's roles may hide it
}

// Test has every voter send a test event. The first result is the leader's. The notes describe what
// success leaves unknown.
func (n *Notifier) Test(ctx context.Context, name string) (results []VoterTest, notes []string, _ error) {
	leader := n.host.Leader()
	if leader == "" {
		return nil, nil, fleet.Errorf(fleet.NoQuorum, "there is no leader to send the test event")
	}

	// Each event has its own ID, or the receiver would discard the others as duplicates.
	results = []VoterTest{{Voter: leader, EventID: fleet.RandomID()}}
	for _, voter := range append([]fleet.NodeID{n.host.ID()}, n.host.OtherVoters()...) {
		if voter != leader {
			results = append(results, VoterTest{Voter: voter, EventID: fleet.RandomID()})
		}
	}

	var wg sync.WaitGroup
	for i, r := range results {
		wg.Go(func() { results[i].Err = n.testFrom(ctx, r.Voter, name, r.EventID) })
	}
	wg.Wait()

	// The URL is often a secret, which the client cannot check.
	if r, err := n.resolve(n.host.Store().Snapshot(), name, nil); err == nil {
		defer r.close()
		notes = notification.TestNotes(r.config)
	}
	return results, notes, nil
}

// testFrom has one voter send a test event.
func (n *Notifier) testFrom(ctx context.Context, voter fleet.NodeID, name, id string) (err error) {
	if voter == n.host.ID() {
		err = n.test(ctx, name, id)
	} else {
		_, err = rpc.MethodTestSink.Call(ctx, n.host.QuorumRPC(), rpc.QuorumHost(voter), &rpc.TestSinkRequest{Name: name, ID: id})
	}
	if err == nil || fleet.KindOf(err) == fleet.Conflict {
		return err
	}

	n.log.Info("a voter could not be asked to test a notification", "name", name, "voter", voter, "err", err)
	return fleet.Errorf(fleet.Conflict, "offline or not ready, so it is unknown whether it can send to %s", name)
}

// test sends a test event from this voter. A failure of the sink has the kind Conflict, because
// clients would retry on Unavailable.
func (n *Notifier) test(ctx context.Context, name, id string) error {
	ctx, cancel := context.WithTimeout(ctx, testTime)
	defer cancel()
	store, err := n.host.Read(ctx)
	if err != nil {
		return err
	}

	refused, err := n.sendTest(ctx, store, name, id)
	if err != nil {
		return fleet.Errorf(fleet.Conflict, "could not send to %s: %s", name, errorText(err))
	}

	// The sink works, so a worker that is backing off need not wait any longer.
	if w, ok := n.workers.Load(name); ok {
		w.(*worker).retryNow()
	}
	if len(refused) > 0 {
		return fleet.Errorf(fleet.Conflict, "the test reached only some recipients of %s: %s", name, errorText(refused.Err()))
	}
	return nil
}

// sendTest sends a test event over a route of its own.
func (n *Notifier) sendTest(ctx context.Context, store *state.Store, name, id string) (sinks.Refusals, error) {
	r, err := n.resolve(store.Snapshot(), name, nil)
	if err != nil {
		return nil, err
	}
	defer r.close()

	event := events.Test(store.Fleet().ID, id, name, n.host.Stamp())
	m := &sinks.Message{Events: []fleet.Event{event}}
	if err := r.sink.Send(ctx, m); err != nil {
		return nil, err
	}
	n.tested.Store(name, r.since)
	return m.Refused, nil
}
