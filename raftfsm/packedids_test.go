package raftfsm

import (
	"bytes"
	"encoding/base64"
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
	w.must(&entry.Features{Stamp: w.now, Level: entry.Level5 - 1})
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

func TestPackedRollout(t *testing.T) {
	w := fullWorld(t)
	host := w.fsm.Store().Nodes()[1].ID
	packed, err := entry.PackIDs([]string{string(host)})
	testcheck.NoError(t, err)
	start := func() *entry.Signal {
		return w.signal(entry.SignalV1{
			Action: fleet.SignalStart, Type: fleet.RolloutType, PackedInstanceIds: base64.StdEncoding.EncodeToString(packed),
			Content: string(windowContent(w, "", func(content *fleet.Window) { content.Targets = nil })),
		})
	}
	w.refused(start(), fleet.Invalid)
	w.level()
	id := w.must(start()).(string)
	mustRoundTrip(t, w.fsm)
	w.must(w.derived(id, ""))
	if got := w.fsm.Store().Command(w.fsm.Store().Execution(id).Steps[0].Command).Targets; !slices.Equal(got, []fleet.NodeID{host}) {
		t.Errorf("targets %v, want %s", got, host)
	}
	_, err = restore(snapshotOf(t, w.fsm))
	testcheck.NoError(t, err)
}
