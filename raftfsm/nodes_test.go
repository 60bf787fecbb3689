package raftfsm

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"testing"
	"time"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/testcheck"
	"fleet/raftfsm/entry"
)

// An activation is created, used and deleted. Deleting it stops new hosts from joining, but does not
// affect a host that has already joined.
func TestActivation(t *testing.T) {
	w := newWorld(t)
	a := w.createActivation(1, 3, entry.Tag{Key: "role", Value: "web"})
	wantSame(t, "Limit", a.Limit, 3)
	wantSame(t, "Used", a.Used, 0)
	wantSame(t, "Key", a.Key, code(1).Key().Public())
	wantSame(t, "label role", a.Labels["role"], "web")
	wantSame(t, "Operator", a.Operator, "ada")
	wantSame(t, "Created", a.Created, w.now)
	wantSame(t, "Expires", a.Expires, w.now+int64(24*time.Hour))

	// Its ID is taken, and no activation lasts more than 30 days.
	again := &entry.CreateActivation{Authority: w.authority("CreateActivation", uuid(1), activation(2, 1))}
	w.refused(again, fleet.Conflict)
	late := activation(2, 1)
	late.ExpirationDate = float64(w.now/second) + 31*86400
	w.refused(&entry.CreateActivation{Authority: w.authority("CreateActivation", uuid(2), late)}, fleet.Invalid)

	// A host joins, and gets the activation's labels.
	n := w.must(w.join(1, 1)).(*fleet.Node)
	wantSame(t, "host's ID", n.ID, nodeID(1))
	wantSame(t, "host's name", n.Name, "host2")
	wantSame(t, "host's label role", n.Labels["role"], "web")
	wantSame(t, "host's activation", n.Activation, a.ID)
	wantSame(t, "host's enrollment time", n.Enrolled, w.now)
	wantSame(t, "host's index", n.Index, w.index)
	wantSame(t, "uses after the join", w.fsm.Store().Activation(a.ID).Used, 1)

	if id := w.must(w.deactivate(1)); id != a.ID {
		t.Errorf("deleted %v, want %v", id, a.ID)
	}
	if w.fsm.Store().Node(nodeID(1)) == nil {
		t.Error("the node was deleted with its activation")
	}
	w.refused(w.join(1, 2), fleet.NotFound)
	if n := w.must(w.join(1, 1)).(*fleet.Node); n.ID != nodeID(1) {
		t.Errorf("the node's retry got %+v, want its own row", n)
	}
	w.refused(w.deactivate(1), fleet.NotFound)

	// The activation's ID cannot be reused while its nodes are enrolled.
	w.refused(&entry.CreateActivation{Authority: w.authority("CreateActivation", uuid(1), activation(1, 1))}, fleet.Conflict)
}

// A join request that is forged, or whose single-use activation is not valid, enrolls no host.
func TestEnrolRefuses(t *testing.T) {
	type payload = identity.JoinPayload
	sign := func(p payload, agent identity.PrivateKey, c identity.Code) *entry.Enrol {
		b, err := identity.NewJoinRequest(p, agent, c)
		testcheck.NoError(t, err)
		return &entry.Enrol{Stamp: start, Request: b}
	}
	valid := func(n int) payload {
		return payload{
			Fleet: fleetID, Activation: fleet.ActivationID(uuid(1)), Key: key('A', n).Public(),
			Address: "10.0.0.9:7790", Epoch: uint32(start / second),
		}
	}

	for name, c := range map[string]struct {
		make func(w *world) *entry.Enrol
		kind fleet.Kind
	}{
		"wrong code": {func(*world) *entry.Enrol { return sign(valid(1), key('A', 1), code(2)) }, fleet.Unauthenticated},
		"another fleet": {func(*world) *entry.Enrol {
			p := valid(1)
			p.Fleet = fleet.IDOf(key('R', 1).Public())
			return sign(p, key('A', 1), code(1))
		}, fleet.Unauthenticated},
		"unknown activation": {func(*world) *entry.Enrol {
			p := valid(1)
			p.Activation = fleet.ActivationID(uuid(9))
			return sign(p, key('A', 1), code(1))
		}, fleet.NotFound},
		"expired": {func(w *world) *entry.Enrol {
			e := sign(valid(1), key('A', 1), code(1))
			e.Stamp = start + int64(24*time.Hour)
			return e
		}, fleet.Expired},
		"spent": {func(w *world) *entry.Enrol {
			w.must(sign(valid(2), key('A', 2), code(1)))
			return sign(valid(1), key('A', 1), code(1))
		}, fleet.Throttled},
		"altered": {func(*world) *entry.Enrol {
			e := sign(valid(1), key('A', 1), code(1))
			e.Request[len(e.Request)/3] ^= 1
			return e
		}, fleet.Unauthenticated},
		"not a request": {func(*world) *entry.Enrol { return &entry.Enrol{Stamp: start, Request: []byte{0x80}} }, fleet.Invalid},
		"an enrolled host's key, forged": {func(w *world) *entry.Enrol {
			w.must(sign(valid(1), key('A', 1), code(1)))
			e := sign(valid(1), key('A', 1), code(1))
			for i := range e.Request { // covers both signatures, wherever they are encoded
				if i > len(e.Request)-140 && i%7 == 0 {
					e.Request[i] ^= 1
				}
			}
			return e
		}, fleet.Unauthenticated},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t)
			w.createActivation(1, 1)
			e := c.make(w)
			before := len(w.fsm.Store().Nodes())

			answer := w.apply(e)

			// A flipped bit can break the encoding before the signature is checked.
			kind := fleet.KindOf(answer.Err)
			malformed := c.kind == fleet.Unauthenticated && kind == fleet.Invalid
			if answer.Err == nil || (kind != c.kind && !malformed) {
				t.Errorf("answered %v, %v; want %s", answer.Value, answer.Err, c.kind)
			}
			if n := len(w.fsm.Store().Nodes()); n != before {
				t.Errorf("%d nodes; want %d", n, before)
			}
		})
	}
}

// In TestRaceForOneUse, 100 hosts compete for a single-use activation, and retry until they
// are rejected.
func TestRaceForOneUse(t *testing.T) {
	for seed := range testcheck.Size[uint64](1, 5) {
		w := newWorld(t)
		w.createActivation(1, 1)
		var requests []*entry.Enrol
		for i := 1; i <= 100; i++ {
			requests = append(requests, w.join(1, i), w.join(1, i))
		}
		rand.New(rand.NewPCG(seed, 2)).Shuffle(len(requests), func(i, j int) { requests[i], requests[j] = requests[j], requests[i] })

		won := map[fleet.NodeID]int{}
		for _, e := range requests {
			answer := w.apply(e)
			if n, ok := answer.Value.(*fleet.Node); ok && answer.Err == nil {
				won[n.ID]++
			} else if fleet.KindOf(answer.Err) != fleet.Throttled {
				t.Fatalf("got %v, want the host's row or Throttled", answer.Err)
			}
		}

		wantSame(t, "hosts that won", len(won), 1)
		wantSame(t, "hosts in the fleet", len(w.fsm.Store().Nodes()), 2)
		wantSame(t, "uses of the activation", w.fsm.Store().Activation(fleet.ActivationID(uuid(1))).Used, 1)
		for id, n := range won {
			if n != 2 {
				t.Errorf("%s asked twice and was answered %d times", id, n)
			}
		}
	}
}

// A host has the name that it asks for, or else the activation's default name, or else its ID. The
// epoch of its address is limited to the leader's time.
func TestNames(t *testing.T) {
	w := newWorld(t)
	w.createActivation(1, 5)
	bare := activation(2, 5)
	bare.DefaultInstanceName = ""
	w.must(&entry.CreateActivation{Authority: w.authority("CreateActivation", uuid(2), bare)})

	for i, c := range []struct {
		activation int
		name, want string
	}{{1, "web7", "web7"}, {1, "", "box"}, {2, "", string(nodeID(12))}} {
		b, err := identity.NewJoinRequest(identity.JoinPayload{
			Fleet: fleetID, Activation: fleet.ActivationID(uuid(c.activation)), Key: key('A', 10+i).Public(), Name: c.name,
			Address: "h.example:7790", Epoch: 1<<32 - 1, // a clock far ahead
		}, key('A', 10+i), code(c.activation))
		testcheck.NoError(t, err)
		n := w.must(&entry.Enrol{Stamp: w.now, Request: b}).(*fleet.Node)
		if n.Name != c.want || int64(n.AddressEpoch) != w.now/second {
			t.Errorf("node %+v; want the name %s and the epoch of the stamp", n, c.want)
		}
	}
}

// A host changes its own address with a signed request, whose epoch must increase and may be at most 600 seconds ahead.
func TestAddress(t *testing.T) {
	w := newWorld(t)
	w.hosts(2)
	change := func(host int, address string, epoch int64) *entry.Address {
		p := identity.AddressChange{Fleet: fleetID, Node: nodeID(host), Address: address, Epoch: uint32(epoch)}
		b, err := identity.NewAddressChange(p, key('A', host))
		testcheck.NoError(t, err)
		return &entry.Address{Stamp: w.now, Request: b}
	}
	now := w.now / second

	n := w.must(change(1, "10.9.9.9:7790", now+5)).(*fleet.Node)
	wantSame(t, "Address", n.Address, "10.9.9.9:7790")
	wantSame(t, "AddressEpoch", int64(n.AddressEpoch), now+5)
	wantSame(t, "Index", n.Index, w.index)

	hash := w.fsm.Hash()
	w.must(change(1, "10.9.9.9:7790", now+5)) // a retry
	wantSame(t, "hash after a retry", w.fsm.Hash(), hash)

	w.refused(change(1, "10.9.9.8:7790", now+5), fleet.Conflict)
	w.refused(change(1, "10.9.9.8:7790", now+4), fleet.Conflict)
	w.refused(change(1, "10.9.9.8:7790", now+601), fleet.Invalid)
	w.refused(change(7, "10.9.9.8:7790", now+6), fleet.NotFound) // the host is not enrolled
	forged := change(1, "10.9.9.8:7790", now+6)
	forged.Request[len(forged.Request)-1] ^= 1
	w.refused(forged, fleet.Unauthenticated)

	w.must(change(1, "10.9.9.8:7790", now+600))
}

// Labels are added, overwritten and removed, up to MaxLabels for each host.
func TestLabels(t *testing.T) {
	w := newWorld(t)
	add := func(node fleet.NodeID, tags ...entry.Tag) *entry.AddTags {
		return &entry.AddTags{Authority: w.authority("AddTagsToResource", "",
			entry.AddTagsToResourceV1{ResourceType: "ManagedInstance", ResourceId: string(node), Tags: tags})}
	}
	remove := func(node fleet.NodeID, keys ...string) *entry.RemoveTags {
		return &entry.RemoveTags{Authority: w.authority("RemoveTagsFromResource", "",
			entry.RemoveTagsFromResourceV1{ResourceType: "ManagedInstance", ResourceId: string(node), TagKeys: keys})}
	}

	before := w.fsm.Store().Node(firstNode)
	n := w.must(add(firstNode, entry.Tag{Key: "role", Value: "web"}, entry.Tag{Key: "site", Value: ""})).(*fleet.Node)
	if !maps.Equal(n.Labels, map[string]string{"role": "web", "site": ""}) || n.Index != w.index {
		t.Errorf("got %v at entry %d, want role=web and an empty site at entry %d", n.Labels, n.Index, w.index)
	}
	if len(before.Labels) != 0 {
		t.Errorf("a row that was read earlier has changed: got the labels %v, want none", before.Labels)
	}

	n = w.must(add(firstNode, entry.Tag{Key: "role", Value: "db"})).(*fleet.Node)
	if n.Labels["role"] != "db" || len(n.Labels) != 2 {
		t.Errorf("got the labels %v, want role=db and site", n.Labels)
	}

	n = w.must(remove(firstNode, "role", "none", "site")).(*fleet.Node)
	if n.Labels != nil {
		t.Errorf("labels %v; want none", n.Labels)
	}

	// At the limit, an existing label can still be set, but no new one.
	var tags []entry.Tag
	for i := range entry.MaxLabels {
		tags = append(tags, entry.Tag{Key: fmt.Sprint("k", i), Value: "v"})
	}
	w.must(add(firstNode, tags...))
	w.must(add(firstNode, tags[3]))
	w.refused(add(firstNode, entry.Tag{Key: "one-more", Value: "v"}), fleet.Invalid)

	// Host 9 is not enrolled.
	w.refused(add(nodeID(9), tags[0]), fleet.NotFound)
	w.refused(remove(nodeID(9), "k1"), fleet.NotFound)
}
