package raftfsm

import (
	"bytes"
	"strings"
	"testing"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/testcheck"
	"fleet/raftfsm/entry"
)

// TestLeave checks that a host can remove itself without an operator.
func TestLeave(t *testing.T) {
	w := newWorld(t)
	w.hosts(4)
	w.must(w.send(1, nil))
	w.must(w.results(w.command(1), fleet.Invocation{Index: w.targetIndex(1, 2), State: fleet.InProgress, Code: -1, Started: w.now}))
	w.now += second
	watch := w.fsm.Store().WatchRemovals()

	first := w.leave(1)
	r := w.must(first).(*fleet.Removal)
	wantSame(t, "host that left", r.Node.ID, nodeID(1))
	wantSame(t, "its key", r.Node.Key, key('A', 1).Public())
	wantSame(t, "operator of the removal", r.Operator, "")
	wantSame(t, "time of the removal", r.At, w.now)
	wantSame(t, "index of the removal", r.Index, w.index)
	wantSame(t, "the watch on removals fired", hasFired(watch), true)

	// Leaving ends the host's invocation. Host 2 had started the command, and host 1 had not.
	w.must(w.leave(2))
	for n, want := range map[int]fleet.InvocationState{1: fleet.Undeliverable, 2: fleet.Interrupted} {
		row := w.fsm.Store().Invocation(w.command(1).ID, w.targetIndex(1, n))
		if row.State != want || row.Decided == 0 || !strings.Contains(row.Reason, "the host left the fleet before") {
			t.Errorf("host %d: %+v; want %s, because the host left", n, row, want)
		}
	}

	// Even a late retry succeeds, but an operator cannot remove the host again.
	w.now += 3600 * second
	for _, again := range []*entry.Leave{first, w.leave(1)} {
		again.Stamp = w.now
		if got := w.must(again).(*fleet.Removal); got.At != r.At || got.Index != r.Index {
			t.Errorf("a retry got %+v, want the first removal, %+v", got, r)
		}
	}
	w.refused(w.remove(1), fleet.NotFound)
	wantErrorText(t, w.refused(w.join(1000, 1), fleet.Denied), "left the fleet by itself at 2026-01-01T00:00:01Z")

	if mustRoundTrip(t, w.fsm).Store().Removal(nodeID(1)) == nil {
		t.Error("the restored state lacks the removal")
	}
}

// A leave request must be recent, and signed for that use by the host itself, which may not be a voter.
func TestLeaveRefused(t *testing.T) {
	resigned := func(w *world, n int, by identity.PrivateKey, use identity.Use, edit func(payload []byte) []byte) *entry.Leave {
		l, err := identity.ParseLeave(w.leave(n).Request)
		testcheck.NoError(t, err)
		payload := edit(l.Payload)
		return &entry.Leave{Stamp: w.now, Request: identity.EncodeSigned(payload, by.Sign(use, payload))}
	}
	asIs := func(payload []byte) []byte { return payload }

	for name, c := range map[string]struct {
		make func(w *world) *entry.Leave
		kind fleet.Kind
		text string
	}{
		"another host's, with a stolen agent key": {func(w *world) *entry.Leave {
			return resigned(w, 1, key('A', 1), identity.UseLeave, func(b []byte) []byte {
				return bytes.Replace(b, []byte(nodeID(1)), []byte(nodeID(2)), 1)
			})
		}, fleet.Unauthenticated, "not signed by"},
		"signed by the leader": {func(w *world) *entry.Leave {
			return resigned(w, 1, key('Q', 0), identity.UseLeave, asIs)
		}, fleet.Unauthenticated, "not signed by"},
		"signed by an operator": {func(w *world) *entry.Leave {
			return resigned(w, 1, operatorKey, identity.UseLeave, asIs)
		}, fleet.Unauthenticated, "not signed by"},
		"signed for another use": {func(w *world) *entry.Leave {
			return resigned(w, 1, key('A', 1), identity.UseRejoin, asIs)
		}, fleet.Unauthenticated, "not signed by"},
		"to another fleet": {func(w *world) *entry.Leave {
			other := fleet.IDOf(key('R', 9).Public())
			return resigned(w, 1, key('A', 1), identity.UseLeave, func(b []byte) []byte {
				return bytes.Replace(b, []byte(fleetID), []byte(other), 1)
			})
		}, fleet.Unauthenticated, "this is fleet"},
		"of a host that is not enrolled": {func(w *world) *entry.Leave { return w.leave(9) }, fleet.NotFound, ""},
		"of a voter":                     {func(w *world) *entry.Leave { return w.leave(0) }, fleet.Conflict, "is a voter: it cannot leave"},
		"kept and brought later": {func(w *world) *entry.Leave {
			e := w.leave(1)
			w.now += int64(maxLeaveAge) + second
			e.Stamp = w.now
			return e
		}, fleet.Expired, "set the clock"},
		"of a host whose clock runs ahead": {func(w *world) *entry.Leave {
			w.now += int64(maxLeaveAge) + second
			e := w.leave(1)
			w.now -= int64(maxLeaveAge) + second
			e.Stamp = w.now
			return e
		}, fleet.Expired, "set the clock"},
		"of a host that an operator removed": {func(w *world) *entry.Leave {
			w.must(w.remove(1))
			return w.leave(1)
		}, fleet.Denied, "was removed from the fleet by ada"},
		"an address change instead": {func(w *world) *entry.Leave {
			return &entry.Leave{Stamp: w.now, Request: addressOf(t, 1, w.now)}
		}, fleet.Invalid, ""},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t)
			w.hosts(3)
			e := c.make(w)
			gone := len(w.fsm.Store().Removals())

			err := w.refused(e, c.kind)

			var full string
			if e, ok := err.(*fleet.Error); ok {
				full = e.Error() + " " + e.Hint
			}
			if !strings.Contains(full, c.text) {
				t.Errorf("got the message and hint %q, want %q", full, c.text)
			}
			wantSame(t, "removed hosts", len(w.fsm.Store().Removals()), gone)
		})
	}
}
