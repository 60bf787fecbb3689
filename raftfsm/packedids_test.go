package raftfsm

import (
	"bytes"
	"slices"
	"testing"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/raftfsm/entry"
)

func TestPackedIDs(t *testing.T) {
	golden, err := entry.PackIDs([]string{"mi-f0123456789abcdef"})
	if want := "\x0f\x01\x23\x45\x67\x89\xab\xcd\xef"; err != nil || string(golden) != want {
		t.Fatalf("packed as %x, %v; want %x", golden, err, want)
	}
	w := newWorld(t)
	w.hosts(4)
	nodes := w.fsm.Store().Nodes()
	packed, err := entry.PackIDs([]string{string(nodes[0].ID), string(nodes[2].ID)})
	testcheck.NoError(t, err)
	send := func(n int, ids []byte) entry.Body {
		return w.send(n, func(r *entry.SendCommandV1) { r.Targets, r.PackedInstanceIds = nil, ids })
	}
	w.must(&entry.Features{Stamp: w.now, Level: entry.RoleLevel - 1})
	w.refused(send(1, packed), fleet.Unavailable)
	w.level()
	if got, want := w.must(send(1, packed)).(*fleet.Command).Targets, []fleet.NodeID{nodes[0].ID, nodes[2].ID}; !slices.Equal(got, want) {
		t.Errorf("targets %v, want %v", got, want)
	}
	for _, bad := range [][]byte{golden[:8], bytes.Repeat([]byte{0x10}, 9), bytes.Repeat(golden, fleet.MaxHosts+1)} {
		testcheck.Error(t, w.apply(send(2, bad)).Err, fleet.Invalid, "PackedInstanceIds")
	}
	_, err = restore(snapshotOf(t, w.fsm))
	testcheck.NoError(t, err)
}
