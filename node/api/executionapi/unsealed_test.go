package executionapi

import (
	"encoding/json"
	"strings"
	"testing"

	"fleet/node/api/scope"
	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/spec/unsealed"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

func TestRedactSubject(t *testing.T) {
	encode := func(v any) string {
		text, err := json.Marshal(v)
		testcheck.NoError(t, err)
		return string(text)
	}
	parameters := map[string][]string{"environment": {"DB=swordfish"}}
	e := &state.Execution{Execution: fleet.Execution{ID: fleet.DerivedID("run"), Type: fleet.RolloutType}}

	for _, c := range []struct {
		caller      fleet.OperatorName
		description string
		want        string
	}{
		{"eve", "", "DB=(redacted: 9 bytes)"},
		{"bob", "", "DB=swordfish"},
		{"eve", unsealed.PlainMarker, "DB=swordfish"},
	} {
		task := fleet.WindowTask{Name: "run", Script: "true", Parameters: parameters, Targets: []fleet.WindowTarget{{All: true}}}
		content := encode(fleet.Window{Description: c.description, Duration: "10m", Tasks: []fleet.WindowTask{task}})
		start := encode(entry.SignalV1{Action: fleet.SignalStart, Type: fleet.RolloutType, Content: content})
		store := state.New()
		txn := store.Write()
		txn.PutRequest(&state.Request{Kind: entry.KindSignal, Object: state.SignalObject(e.ID, fleet.SignalStart), Request: []byte(start)})
		txn.Commit()

		subject := fleet.Subject{Commands: []fleet.PlannedCommand{{Document: "Fleet-RunShellScript", Parameters: parameters}}}
		view := &fleet.ApprovalView{Requester: "bob", Subject: encode(subject)}
		redactSubject(&scope.Scope{Store: store, By: &fleet.Operator{Name: c.caller}}, e, view)
		if !strings.Contains(view.Subject, c.want) {
			t.Errorf("%+v: got %s", c, view.Subject)
		}
	}
}
