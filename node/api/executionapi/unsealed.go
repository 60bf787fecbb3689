package executionapi

import (
	"encoding/json"

	"fleet/node/api/scope"
	"fleet/node/fleet"
	"fleet/node/spec/unsealed"
	"fleet/node/spec/window"
	"fleet/raftfsm/state"
)

// redactSubject removes unsealed input from what a rollout would run, unless the caller requested it.
// Call it only if the caller is not an approver, because approvers sign the subject's digest.
func redactSubject(sc *scope.Scope, e *state.Execution, view *fleet.ApprovalView) {
	if e.Type != fleet.RolloutType || view.Subject == "" || view.Requester == sc.By.Person() {
		return
	}
	if w, err := window.Parse([]byte(StartOf(sc.Store.View, e).Content)); err == nil && w.Description == unsealed.PlainMarker {
		return
	}

	var subject fleet.Subject
	_ = json.Unmarshal([]byte(view.Subject), &subject) // the engine has just encoded it
	for i, c := range subject.Commands {
		subject.Commands[i].Parameters, _ = unsealed.Redact(c.Document, c.Parameters)
	}
	text, _ := json.Marshal(subject) // cannot fail: the subject has only strings, numbers and maps
	view.Subject = string(text)
}
