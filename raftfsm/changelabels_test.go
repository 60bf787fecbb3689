package raftfsm

import (
	"bytes"
	"fmt"
	"io"
	"testing"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/spec/policy"
	"fleet/raftfsm/entry"
)

// mixedChange returns a change whose parts can be of any kind.
func (w *world) mixedChange(parts ...authority) *entry.Change {
	change := new(entry.ChangeV1)
	for _, e := range parts {
		part := fleet.ChangePart{Request: e.Signed().Request, Proof: e.Signed().Proof}
		if define, ok := e.(*entry.Define); ok {
			part.Type = define.Type
			part.Contents = define.Contents
		} else {
			part.Operation = e.Kind().Operation()
		}
		change.Parts = append(change.Parts, part)
	}
	return entry.NewChange(w.now, change)
}

// Label requests are parts of an atomic change. Each is authorized and audited as it would be alone.
func TestChangeWithLabels(t *testing.T) {
	const host, missingHost = 3, 99
	w := newAssociation(t)
	w.must(w.label(host, "team=web old=1"))
	w.must(w.role("web", rule("team=web", policy.AddTags)))
	w.must(w.holder("labeler", "web"))
	behind, err := restore(snapshotOf(t, w.fsm))
	testcheck.NoError(t, err)

	w.refused(w.mixedChange(w.value("/a", "1"), w.label(host, "a=1"), w.label(missingHost, "a=1")), fleet.NotFound)
	w.refused(w.mixedChange(w.label(host, "a=1"), w.label(host, "b=1")), fleet.Invalid)
	w.refused(w.mixedChange(w.holder("eve", "web")), fleet.Invalid)
	w.refused(w.mixedChange(w.as("labeler", w.label(host, "team=db"))), fleet.Denied)
	w.refused(w.mixedChange(w.as("labeler", w.label(host, "a=1")), w.as("labeler", w.unlabel(host, "old"))), fleet.Denied)
	w.must(w.mixedChange(w.as("labeler", w.label(host, "a=1"))))

	trail := w.keepTrail()
	change := w.mixedChange(w.label(host, "tier=1"), w.role("tier", rule("tier=1", policy.SendCommand)), w.unlabel(host, "old"))
	w.must(change)
	w.must(change) // a retry

	var got string
	for _, r := range trail.take(t) {
		got += fmt.Sprintln(r.Operator, r.Action)
	}
	if want := "ada AddTagsToResource\nada DefineRole\nada RemoveTagsFromResource\n"; got != want {
		t.Errorf("the trail has\n%swant\n%s", got, want)
	}

	// A replica accepts the new labels only with their proofs.
	testcheck.NoError(t, behind.Restore(io.NopCloser(bytes.NewReader(snapshotOf(t, w.fsm)))))
	if labels := behind.Store().Node(nodeID(host)).Labels; labels["tier"] != "1" || labels["old"] != "" {
		t.Errorf("the restored host has the labels %v, want tier=1 and no old", labels)
	}
	mustRoundTrip(t, w.fsm)
}
