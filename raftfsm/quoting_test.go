package raftfsm

import (
	"testing"

	"fleet/node/fleet"
	"fleet/node/spec/policy"
	"fleet/raftfsm/entry"
)

// A role need not allow the marker for quoted values, except below Level8: to release 0.5.0, it
// is a parameter like any other.
func TestQuotingMarkerUnderARole(t *testing.T) {
	narrow := rule("", policy.SendCommand)
	narrow.Documents = []fleet.DocumentRule{{Name: "AWS-RunShellScript", SHA256: []string{digest(document)}}}
	mark := func(r *entry.SendCommandV1) {
		r.Parameters = map[string][]string{fleet.NeedsParameter: {string(fleet.CanQuote)}}
	}

	w := newWorld(t)
	w.must(&entry.Features{Stamp: w.now, Level: entry.Level8 - 1})
	w.must(w.role("narrow", narrow))
	w.must(w.holder("wes", "narrow"))
	w.refused(w.as("wes", w.send(1, mark)), fleet.Denied)

	w.level()
	w.must(w.as("wes", w.send(2, mark)))
	mustRoundTrip(t, w.fsm)
}
