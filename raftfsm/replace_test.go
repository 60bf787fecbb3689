package raftfsm

import (
	"bytes"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/hashicorp/raft"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/testcheck"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// A replacement host inherits the old host's name and labels, and the same entry revokes the old key.
func TestReplace(t *testing.T) {
	w := newWorld(t)
	w.hosts(3)
	w.must(w.label(1, "role=web"))

	// The activation alone does not remove the old host.
	a := w.must(w.createReplacing(1, 1)).(*fleet.Activation)
	wantSame(t, "host that the activation replaces", a.Replaces, nodeID(1))
	wantSame(t, "limit of the activation", a.Limit, 1)
	wantSame(t, "the old host is still enrolled", w.fsm.Store().Node(nodeID(1)) != nil, true)

	w.must(w.rename(1, "web7")) // the name and labels at the time of replacement are inherited
	w.must(w.send(1, nil))
	at, _ := state.TargetIndex(w.command(1), nodeID(1))
	w.now += second

	n := w.must(w.join(1, 10)).(*fleet.Node)
	wantSame(t, "new host's ID", n.ID, nodeID(10))
	wantSame(t, "new host's name", n.Name, "web7")
	wantSame(t, "new host's predecessor", n.Replaces, nodeID(1))
	wantSame(t, "new host's index", n.Index, w.index)
	if want := map[string]string{"role": "web"}; !maps.Equal(n.Labels, want) {
		t.Errorf("the new host has the labels %v, want %v", n.Labels, want)
	}

	r := w.fsm.Store().Removal(nodeID(1))
	if r == nil || w.fsm.Store().Node(nodeID(1)) != nil {
		t.Fatalf("the old host has the removal %+v and the row %+v, want only a removal", r, w.fsm.Store().Node(nodeID(1)))
	}
	wantSame(t, "replaced by", r.ReplacedBy, nodeID(10))
	wantSame(t, "removed by", r.Operator, "ada")
	wantSame(t, "removed at", r.At, w.now)
	wantSame(t, "removal's index", r.Index, w.index)

	if row := w.fsm.Store().Invocation(w.command(1).ID, at); row.State != fleet.Undeliverable || row.Reason != fleet.ReasonReplacedBefore {
		t.Errorf("the old host's invocation is %+v, want Undeliverable because it was replaced", row)
	}
	if slices.Contains(w.command(1).Targets, nodeID(10)) {
		t.Error("the new host inherited the old host's command")
	}
	if got := w.fsm.Store().Activation(a.ID).Used; got != 1 {
		t.Errorf("the activation was used %d times, want 1", got)
	}

	// A retry gets the same response, a second host is rejected, and the old host cannot rejoin.
	if again := w.must(w.join(1, 10)).(*fleet.Node); again.ID != n.ID || again.Replaces != nodeID(1) {
		t.Errorf("a retry got %+v, want host %s, which replaces %s", again, n.ID, nodeID(1))
	}
	w.refused(w.join(1, 11), fleet.Throttled)
	wantErrorText(t, w.refused(w.join(1000, 1), fleet.Denied), "was replaced by node "+string(nodeID(10)))
	w.refused(w.remove(1), fleet.NotFound)

	// A replacement can itself be replaced.
	w.must(w.createReplacing(2, 10))
	if n := w.must(w.join(2, 11)).(*fleet.Node); n.Name != "web7" || n.Labels["role"] != "web" || n.Replaces != nodeID(10) {
		t.Errorf("got %+v, want web7 with role=web, which replaces %s", n, nodeID(10))
	}
	w.must(w.rename(11, "web8"))
	mustRoundTrip(t, w.fsm)
}

// TestReplaceGenesisHost replaces the fleet's first host once it is no longer a voter, and
// then an unnamed host.
func TestReplaceGenesisHost(t *testing.T) {
	w := newWorld(t)
	w.hosts(4)

	// In this trust.json, hosts 1 to 3 are the voters.
	trust := identity.Trust{Fleet: fleetID, Version: 2, K: 2}
	for i := 1; i < 4; i++ {
		trust.Voters = append(trust.Voters, identity.TrustVoter{Node: nodeID(i), Key: key('Q', i).Public()})
		trust.Issuers = append(trust.Issuers, identity.TrustIssuer{Node: nodeID(i), Key: key('I', i).Public()})
	}
	b, err := identity.SignTrust(rootKey, trust)
	testcheck.NoError(t, err)

	w.refused(w.createReplacing(1, 0), fleet.Conflict)
	w.must(&entry.Trust{Stamp: w.now, Trust: b})
	w.must(w.createReplacing(2, 0))
	if n := w.must(w.join(2, 10)).(*fleet.Node); n.Name != "host1" {
		t.Errorf("the replacement is called %s, want host1", n.Name)
	}

	// Host 11 has no name but its ID.
	nameless := activation(3, 1)
	nameless.DefaultInstanceName = ""
	w.must(&entry.CreateActivation{Authority: w.authority("CreateActivation", uuid(3), nameless)})
	request, err := identity.NewJoinRequest(identity.JoinPayload{
		Fleet: fleetID, Activation: fleet.ActivationID(uuid(3)), Key: key('A', 11).Public(),
		Address: "10.0.0.11:7790", Epoch: uint32(w.now / second),
	}, key('A', 11), code(3))
	testcheck.NoError(t, err)
	w.must(&entry.Enrol{Stamp: w.now, Request: request})

	w.must(w.createReplacing(4, 11))
	if n := w.must(w.join(4, 12)).(*fleet.Node); n.Name != "host13" {
		t.Errorf("it is called %s; want its own name, not the ID of another", n.Name)
	}
	mustRoundTrip(t, w.fsm)
}

// A replacing activation is for exactly one enrolled host that is not a voter, and sets neither name nor labels.
func TestReplacingActivationIsRefused(t *testing.T) {
	for name, c := range map[string]struct {
		edit func(*entry.CreateActivationV1)
		kind fleet.Kind
		want string
	}{
		"for two hosts":  {func(r *entry.CreateActivationV1) { r.RegistrationLimit = 2 }, fleet.Invalid, "must be 1 with Replaces"},
		"with labels":    {func(r *entry.CreateActivationV1) { r.Tags = tagsOf("a=b") }, fleet.Invalid, "Replaces cannot be combined"},
		"with a name":    {func(r *entry.CreateActivationV1) { r.DefaultInstanceName = "web" }, fleet.Invalid, "Replaces cannot be combined"},
		"no ID":          {func(r *entry.CreateActivationV1) { r.Replaces = "web7" }, fleet.Invalid, "web7"},
		"of nobody":      {func(r *entry.CreateActivationV1) { r.Replaces = string(nodeID(9)) }, fleet.NotFound, "is not enrolled"},
		"of a voter":     {func(r *entry.CreateActivationV1) { r.Replaces = string(nodeID(0)) }, fleet.Conflict, "is a voter: it cannot leave"},
		"of one removed": {func(r *entry.CreateActivationV1) { r.Replaces = string(nodeID(2)) }, fleet.NotFound, "was removed from the fleet"},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t)
			w.hosts(3)
			w.must(w.remove(2))
			req := replacing(1, 1)
			c.edit(&req)

			err := w.refused(&entry.CreateActivation{Authority: w.authority("CreateActivation", uuid(1), req)}, c.kind)
			wantErrorText(t, err, c.want)
		})
	}
}

// The permission to enroll hosts must not be enough to remove one through replacement.
func TestReplaceNeedsBothPermissions(t *testing.T) {
	w := newWorld(t)
	w.hosts(3)
	w.must(w.appoint("bob", 1, "CreateActivation"))
	w.must(w.appoint("eve", 2, "CreateActivation", "DeregisterManagedInstance"))
	replaceAs := func(name fleet.OperatorName, by, n int) *entry.CreateActivation {
		return &entry.CreateActivation{Authority: w.signs(name, key('O', by), "CreateActivation", uuid(n), replacing(n, 1))}
	}

	wantErrorText(t, w.refused(replaceAs("bob", 1, 1), fleet.Denied), "may not DeregisterManagedInstance")
	w.must(replaceAs("eve", 2, 2))

	// The leader alters the request to replace a different host.
	forged := replaceAs("eve", 2, 3)
	forged.Request = bytes.ReplaceAll(forged.Request, []byte(nodeID(1)), []byte(nodeID(2)))
	w.refused(forged, fleet.Unauthenticated)

	// Revoking the creator invalidates the activation.
	w.must(w.dismiss("eve"))
	wantErrorText(t, w.refused(w.join(2, 10), fleet.Denied), "operator eve was removed")
	w.must(w.appoint("eve", 3, "*")) // a new operator with the same name
	w.refused(w.join(2, 10), fleet.Denied)
	if w.fsm.Store().Node(nodeID(1)) == nil || len(w.fsm.Store().Removals()) != 0 {
		t.Error("a host was replaced")
	}
}

// TestReplaceTooLate changes the old host or the activation before the new host joins. Each
// case must fail with its own error and enroll no host.
func TestReplaceTooLate(t *testing.T) {
	for name, c := range map[string]struct {
		before func(w *world)
		kind   fleet.Kind
		want   string
	}{
		"removed": {
			func(w *world) { w.must(w.remove(1)) },
			fleet.Conflict, "replaces a host that is no longer in the fleet: node " + string(nodeID(1)) + " (host2) was removed",
		},
		"it left": {func(w *world) { w.must(w.leave(1)) }, fleet.Conflict, "left the fleet by itself"},
		"replaced": {func(w *world) {
			w.must(w.createReplacing(2, 1))
			w.must(w.join(2, 9))
		}, fleet.Conflict, "was replaced by node"},
		"it votes": {func(w *world) {
			w.must(&entry.Trust{Stamp: w.now, Trust: trustJSON(t, rootKey, 2, 0, 3)})
		}, fleet.Conflict, "is a voter: it cannot leave"},
		"expired": {func(w *world) { w.now += 25 * 3600 * second }, fleet.Expired, "expired"},
		"used":    {func(w *world) { w.must(w.join(1, 9)) }, fleet.Throttled, "reached its limit"},
		"used, then out": {func(w *world) {
			w.must(w.join(1, 9))
			w.must(w.remove(9))
		}, fleet.Throttled, "reached its limit"},
		"deleted": {func(w *world) { w.must(w.deactivate(1)) }, fleet.NotFound, "activation " + uuid(1) + " not found"},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t)
			w.hosts(4)
			w.must(w.createReplacing(1, 1))
			c.before(w)
			nodes := len(w.fsm.Store().Nodes())

			wantErrorText(t, w.refused(w.join(1, 10), c.kind), c.want)

			wantSame(t, "hosts in the fleet", len(w.fsm.Store().Nodes()), nodes)
			mustRoundTrip(t, w.fsm)
		})
	}

	// If the old host loses its FORMAT file and joins with the replacement token, it keeps its
	// existing row.
	w := newWorld(t)
	w.hosts(2)
	w.must(w.createReplacing(1, 1))
	n := w.must(w.join(1, 1)).(*fleet.Node)
	wantSame(t, "ID of the host that joined again", n.ID, nodeID(1))
	wantSame(t, "host that it replaces", n.Replaces, "")
	wantSame(t, "uses of the activation", w.fsm.Store().Activation(fleet.ActivationID(uuid(1))).Used, 0)
}

// A compromised voter's snapshot must not invent or hide a replacement.
func TestForgedReplacementSnapshots(t *testing.T) {
	w := fullWorld(t) // 7 replaced 6, 8 replaced 7, and an unused activation replaces 8
	b := snapshotOf(t, w.fsm)
	removalOf6 := func(change func(*fleet.Removal)) rowChange {
		return editRows(t, tableRemovals, func(r *fleet.Removal) {
			if r.Node.ID == nodeID(6) {
				change(r)
			}
		})
	}
	host8 := func(change func(*fleet.Node)) rowChange {
		return editRows(t, tableNodes, func(n *fleet.Node) {
			if n.ID == nodeID(8) {
				change(n)
			}
		})
	}
	rejects := func(name, want string, change rowChange) {
		t.Run(name, func(t *testing.T) {
			_, err := restore(rewrite(t, b, change))
			wantErrorText(t, err, want)
		})
	}

	// The old host's removal.
	const unrecorded = "does not match its recorded replacement"
	invented := &fleet.Removal{Node: *w.fsm.Store().Node(nodeID(3)), At: w.now, Operator: "ada", ReplacedBy: nodeID(8)}
	rejects("by another host", unrecorded, removalOf6(func(r *fleet.Removal) { r.ReplacedBy = nodeID(1) }))
	rejects("by an unknown host", "has no signed join request", removalOf6(func(r *fleet.Removal) { r.ReplacedBy = nodeID(77) }))
	rejects("at another time", unrecorded, removalOf6(func(r *fleet.Removal) { r.At -= second }))
	rejects("by another operator", unrecorded, removalOf6(func(r *fleet.Removal) { r.Operator = "eve" }))
	rejects("removed and not replaced", "no signed request for RemoveNode", removalOf6(func(r *fleet.Removal) { r.ReplacedBy = "" }))
	rejects("omitted", "has no matching removal", edit(t, tableRemovals, func(r *fleet.Removal) bool { return r.Node.ID != nodeID(7) }))
	rejects("invented", unrecorded, moveRow(t, tableNodes, tableRemovals, nodeID(3), invented))

	// The new host, and the activation.
	const mismatch = "does not match its signed request"
	rejects("new host omitted", "replaced by unknown node", edit(t, tableNodes, func(n *fleet.Node) bool { return n.ID != nodeID(8) }))
	rejects("new host keeps its own name", mismatch, host8(func(n *fleet.Node) { n.Name = "host9" }))
	rejects("new host replaces none", mismatch, host8(func(n *fleet.Node) { n.Replaces = "" }))
	rejects("new host replaces another", mismatch, host8(func(n *fleet.Node) { n.Replaces = nodeID(4) }))
	rejects("activation replaces another", mismatch, editRows(t, tableActivations, func(a *fleet.Activation) {
		if a.Replaces != "" {
			a.Replaces = nodeID(1)
		}
	}))
}

// The activation's creator is revoked, and a new operator has the same name when the host
// joins. Apply rejects the join, so Restore must too.
func TestReplaceAfterOperatorNameReuse(t *testing.T) {
	w := newWorld(t)
	w.hosts(3)
	w.must(w.appoint("eve", 2, "CreateActivation", "DeregisterManagedInstance"))
	w.must(&entry.CreateActivation{Authority: w.signs("eve", key('O', 2), "CreateActivation", uuid(2), replacing(2, 1))})
	w.now += second
	w.must(w.join(2, 10))
	joined := w.now

	w.now += second
	w.must(w.dismiss("eve"))
	w.now += second
	w.must(w.appoint("eve", 3, "CreateActivation", "DeregisterManagedInstance"))
	b := snapshotOf(t, w.fsm)
	if _, err := restore(b); err != nil {
		t.Fatal(err)
	}

	// A compromised voter changes the replacement's time to now.
	at := func(stamp int64) rowChange {
		removals := edit(t, tableRemovals, func(r *fleet.Removal) bool { r.At = stamp; return true })
		nodes := edit(t, tableNodes, func(n *fleet.Node) bool {
			if n.Enrolled == joined {
				n.Enrolled = stamp
			}
			return true
		})
		requests := edit(t, tableRequests, func(r *state.Request) bool {
			if r.Kind == entry.KindEnrol && r.Stamp == joined {
				r.Stamp = stamp
			}
			return true
		})
		return func(table string, b []byte) [][]byte {
			switch table {
			case tableRemovals:
				return removals(table, b)
			case tableNodes:
				return nodes(table, b)
			}
			return requests(table, b)
		}
	}
	_, err := restore(rewrite(t, b, at(w.now)))
	wantErrorText(t, err, "does not belong to operator")
}

// moveRow deletes a node's row from one table and adds a row to another.
func moveRow(tb testing.TB, from, to string, id fleet.NodeID, row any) rowChange {
	drop := edit(tb, from, func(n *fleet.Node) bool { return n.ID != id })
	put := add(to, row)
	return func(table string, b []byte) [][]byte {
		if table == from {
			return drop(table, b)
		}
		return put(table, b)
	}
}

// A snapshot cannot add a replacement dated before the replica's last entry.
func TestBackdatedReplacement(t *testing.T) {
	w := newWorld(t)
	w.hosts(3)
	w.must(w.createReplacing(1, 1))
	honest := New(fleetID)
	for i, b := range w.log {
		honest.Apply(&raft.Log{Index: uint64(i + 1), Type: raft.LogCommand, Data: b})
	}

	// Both replicas then move on, so the replacement is in the honest one's past.
	w.must(w.join(1, 10)) // applied only on the compromised voter
	later := *w
	later.fsm = honest
	later.now += 10 * second
	later.must(later.rename(2, "other"))
	w.now += 20 * second
	w.must(w.rename(2, "other"))

	wantErrorText(t, restoreInto(honest, snapshotOf(t, w.fsm)), "never applied it")
}

// A voter and an operator collude to sign a replacement cycle, which no log could produce.
func TestReplacementCycle(t *testing.T) {
	w := newWorld(t)
	r := &restorer{store: state.New(), old: w.fsm.Store().Snapshot(), objects: map[proofID]objectID{}, names: map[fleet.NodeID]*string{}}
	r.step = &step{Txn: r.store.Write(), fleet: fleetID}
	defer r.step.Abort()
	genesis := genesisPayload(t, rootKey)
	r.genesis = &genesis

	for i, old := range []int{11, 10} { // 10 replaces 11, 11 replaces 10
		a := w.createReplacing(1+i, old)
		r.step.PutRequest(&state.Request{
			Kind: entry.KindCreateActivation, Object: uuid(1 + i), Stamp: w.now, Request: a.Request, Proof: a.Proof,
		})
		r.step.PutRequest(&state.Request{
			Kind: entry.KindEnrol, Object: string(nodeID(10 + i)), Stamp: w.now, Request: w.join(1+i, 10+i).Request,
		})
	}

	n, err := r.verifyEnrollment(nodeID(10))
	testcheck.NoError(t, err)
	if name, err := r.expectedName(n); err == nil || !strings.Contains(err.Error(), "form a cycle") {
		t.Errorf("got the name %q and the error %v, want an error about a cycle", name, err)
	}
}
