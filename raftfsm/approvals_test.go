package raftfsm

import (
	"testing"

	"fleet/node/fleet"
	"fleet/node/spec/policy"
	"fleet/raftfsm/entry"
)

// waitingRun stores a run whose second step waits for approvers, or for a resume if they are nil.
func (w *world) waitingRun(approvers *fleet.Approvers) (id string) {
	w.putExecutions(fleet.Execution{
		ID: uuid(1), Type: fleet.RunbookType, Name: "deploy", Sequence: 1, Status: fleet.ExecutionWaiting,
		Run:   &fleet.Run{Requester: "dee"},
		Steps: []fleet.ExecutionStep{{Status: fleet.ExecutionSuccess}, {Status: fleet.ExecutionWaiting, Approvers: approvers}},
	})
	return uuid(1)
}

func (w *world) resumeStep(id string, step int) *entry.Signal {
	return w.signal(entry.SignalV1{Action: fleet.SignalResume, ExecutionId: id, Step: step})
}

func (w *world) approveStep(id string, step int) *entry.Signal {
	return w.signal(entry.SignalV1{Action: fleet.SignalApprove, ExecutionId: id, Step: step, SHA256: digest("work")})
}

// A run is paused. Reading it is not enough to resume it, and a resume names its step.
func TestWhoResumesAPausedRun(t *testing.T) {
	w := teams(t)
	w.must(w.holder("vic", "viewer"))
	id := w.waitingRun(nil)

	w.deny("vic", w.resumeStep(id, 2), "may not resume")
	w.deny("ada", w.resumeStep(id, 1), "is not paused at step 1")
	w.deny("ada", w.approveStep(id, 2), "is not waiting for this approval")
	w.allow("ada", w.resumeStep(id, 2))
}

// A run waits for the approval of wes. Not even an administrator gets past it by resuming the run,
// and an approval that was meant for another step does not count.
func TestApprovalCannotBeBypassed(t *testing.T) {
	w := teams(t)
	id := w.waitingRun(&fleet.Approvers{From: []string{"wes"}, Required: 1})

	w.deny("ada", w.resumeStep(id, 2), "is not paused at step 2")
	w.deny("wes", w.approveStep(id, 1), "is not waiting for this approval")
	w.allow("wes", w.approveStep(id, 2))
}

// Holders of the role viewer approve a step. A service account has that role, but anyone who may act
// as it could create its lease, and so their own approver.
func TestLeaseOfAServiceAccountCannotApprove(t *testing.T) {
	w := teams(t)
	w.must(w.putOperator("bot", entry.PutOperatorV1{Service: true, Roles: []string{"viewer"}}))
	w.must(w.serviceLease("ci", 60, "viewer"))
	id := w.waitingRun(&fleet.Approvers{From: []string{fleet.RolePrefix + "viewer"}, Required: 1})

	w.deny("ci", w.approveStep(id, 2), "cannot be an approver")
}

// An operator holds a role that needs approval, and has given it to a lease. The lease cannot ask for
// access with a key of its own, which would outlive its revocation.
func TestLeaseCannotRequestAccess(t *testing.T) {
	w := teams(t)
	role := &fleet.AccessRole{Rules: []fleet.AccessRule{rule("", policy.SendCommand)}, Approvers: &fleet.Approvers{From: []string{"dee"}, Required: 1}}
	w.must(w.defineAs(fleet.RoleType, "prod", policy.Encode(role), nil))
	w.must(w.holder("kim", "web", "prod"))
	w.allow("kim", w.lease("ci", 60, "prod"))
	view := w.fsm.Store().View
	request := &entry.SignalV1{Action: fleet.SignalStart, Type: fleet.AccessType, Role: "prod"}

	for name, wantDenied := range map[fleet.OperatorName]bool{"kim": false, "ci": true} {
		by, err := view.PrincipalNamed(name, w.now)
		if err != nil {
			t.Fatal(err)
		}

		err = checkCanRequestApproval(view, by, request)

		if denied := fleet.KindOf(err) == fleet.Denied; denied != wantDenied || (!denied && err != nil) {
			t.Errorf("%s asks for the role: got %v, want denied to be %t", name, err, wantDenied)
		}
	}
}
