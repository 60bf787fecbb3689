package raftfsm

import (
	"bytes"
	"slices"
	"strings"
	"testing"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/testcheck"
	"fleet/raftfsm/entry"
)

// addressOf returns a signed address change for host n.
func addressOf(tb testing.TB, n int, now int64) []byte {
	tb.Helper()
	b, err := identity.NewAddressChange(identity.AddressChange{
		Fleet: fleetID, Node: nodeID(n), Address: "10.7.7.7:7790", Epoch: uint32(now/second) + 5,
	}, key('A', n))
	testcheck.NoError(tb, err)
	return b
}

// signProof is ada's proof of a removal, made with another key.
func signProof(w *world, by identity.PrivateKey, request []byte) []byte {
	p := w.proof("DeregisterManagedInstance", request)
	p.Key = by.Public().ID()
	return identity.SignProof(by, p)
}

// Removing a host deletes its row, permanently revokes its key, and finishes its open invocations.
func TestRemoveNode(t *testing.T) {
	w := newWorld(t)
	w.hosts(4)
	w.must(w.send(1, nil)) // targets hosts 0 to 3
	w.must(w.results(w.command(1), fleet.Invocation{Index: w.targetIndex(1, 2), State: fleet.InProgress, Code: -1, Started: w.now}))
	w.must(w.results(w.command(1), fleet.Invocation{Index: w.targetIndex(1, 3), State: fleet.Success, Started: w.now, Ended: w.now}))
	w.now += second
	watch := w.fsm.Store().WatchRemovals()

	r := w.must(w.remove(1)).(*fleet.Removal)
	wantSame(t, "removed host", r.Node.ID, nodeID(1))
	wantSame(t, "its key", r.Node.Key, key('A', 1).Public())
	wantSame(t, "operator of the removal", r.Operator, "ada")
	wantSame(t, "time of the removal", r.At, w.now)
	wantSame(t, "index of the removal", r.Index, w.index)
	wantSame(t, "the watch on removals fired", hasFired(watch), true)

	// Host 1 had not started the command, host 2 was running it, and host 3 had finished.
	w.must(w.remove(2))
	w.must(w.remove(3))
	for n, want := range map[int]fleet.InvocationState{1: fleet.Undeliverable, 2: fleet.Interrupted, 3: fleet.Success} {
		row := w.fsm.Store().Invocation(w.command(1).ID, w.targetIndex(1, n))
		if row.State != want || row.Decided == 0 {
			t.Errorf("host %d: %+v; want %s", n, row, want)
		}
		if want != fleet.Success && !strings.Contains(row.Reason, "removed from the fleet") {
			t.Errorf("host %d has the reason %q, want its removal", n, row.Reason)
		}
		if w.fsm.Store().Node(nodeID(n)) != nil || w.fsm.Store().NodeByKey(key('A', n).Public()) != nil {
			t.Errorf("host %d still has a row", n)
		}
	}
	if !w.command(1).Open() {
		t.Error("the command ended, and host 0 has not answered")
	}

	// No request can bring the host back.
	wantErrorText(t, w.refused(w.join(1000, 1), fleet.Denied), "was removed from the fleet by ada at 2026-01-01T00:00:01Z")
	w.refused(&entry.Address{Stamp: w.now, Request: addressOf(t, 1, w.now)}, fleet.NotFound)
	w.refused(w.remove(1), fleet.NotFound)
	w.refused(w.remove(9), fleet.NotFound)
	w.refused(w.label(1, "a=b"), fleet.NotFound)
	w.refused(w.sendTo(2, 1), fleet.NotFound)
	if c := w.must(w.send(3, nil)).(*fleet.Command); len(c.Targets) != 1 || c.Targets[0] != firstNode {
		t.Errorf("targets %v; want the first host alone", c.Targets)
	}

	// The last open row was that of host 0.
	w.must(w.results(w.command(1), fleet.Invocation{Index: w.targetIndex(1, 0), State: fleet.Success, Started: w.now, Ended: w.now}))
	c := w.command(1)
	wantSame(t, "the command is open", c.Open(), false)
	wantSame(t, "undeliverable targets", c.Counts[fleet.Undeliverable], 1)
	wantSame(t, "interrupted targets", c.Counts[fleet.Interrupted], 1)
	wantSame(t, "successful targets", c.Counts[fleet.Success], 2)

	if mustRoundTrip(t, w.fsm).Store().Removal(nodeID(1)) == nil {
		t.Error("the restored state lacks the removal")
	}
}

// Removing the last unfinished target finishes the command.
func TestARemovalEndsACommand(t *testing.T) {
	w := newWorld(t)
	w.hosts(2)
	w.must(w.send(1, func(req *entry.SendCommandV1) { req.Targets, req.InstanceIds = nil, []string{string(nodeID(1))} }))
	w.must(w.remove(1))
	if c := w.command(1); c.Open() || c.Index != w.index {
		t.Errorf("got %+v, want a command that ended at entry %d", c, w.index)
	}
}

// A voter cannot be removed, because every host in trust.json must have a node row.
func TestVotersAreNotRemoved(t *testing.T) {
	w := newWorld(t)
	w.hosts(4)
	wantErrorText(t, w.refused(w.remove(0), fleet.Conflict), "is a voter: it cannot leave")

	w.must(&entry.Trust{Stamp: w.now, Trust: trustJSON(t, rootKey, 2, 0, 3)})
	w.refused(w.remove(2), fleet.Conflict)
	w.must(w.remove(3))

	// Nor can a removed host become a voter.
	late := &entry.Trust{Stamp: w.now, Trust: trustJSON(t, rootKey, 3, 0, 5)}
	wantErrorText(t, w.refused(late, fleet.Conflict), "lists a voter that is no longer in the fleet")
}

// A leader or host must not be able to remove a node without an operator's request.
func TestForgedRemoval(t *testing.T) {
	for name, c := range map[string]struct {
		forge func(w *world, e *entry.RemoveNode)
		kind  fleet.Kind
	}{
		"another node": {func(w *world, e *entry.RemoveNode) {
			e.Request = bytes.ReplaceAll(e.Request, []byte(nodeID(1)), []byte(nodeID(2)))
		}, fleet.Unauthenticated},
		"signed by the host's key": {func(w *world, e *entry.RemoveNode) {
			e.Proof = signProof(w, key('A', 1), e.Request)
		}, fleet.Unauthenticated},
		"a proof of another operation": {func(w *world, e *entry.RemoveNode) {
			e.Proof = w.send(1, nil).Proof
		}, fleet.Unauthenticated},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t)
			w.hosts(3)

			e := w.remove(1)
			c.forge(w, e)
			w.refused(e, c.kind)

			if len(w.fsm.Store().Removals()) != 0 {
				t.Error("a host was removed")
			}
		})
	}
}

// targetIndex returns the position of a host among the targets of a command.
func (w *world) targetIndex(command, host int) uint32 {
	w.tb.Helper()
	i := slices.Index(w.command(command).Targets, nodeID(host))
	if i < 0 {
		w.tb.Fatalf("host %d is not a target", host)
	}
	return uint32(i)
}
