package engine

import (
	"strings"
	"testing"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/spec/policy"
	"fleet/raftfsm/entry"
)

// textTrail is a raftfsm.Trail that keeps its lines in one text.
type textTrail struct{ strings.Builder }

func (t *textTrail) Append(_ uint64, line []byte) { t.WriteString(string(line) + "\n") }
func (*textTrail) Sync()                          {}

func (t *textTrail) want(tb testing.TB, parts ...string) {
	tb.Helper()
	for _, part := range parts {
		if !strings.Contains(t.String(), part) {
			tb.Errorf("the trail lacks %s:\n%s", part, t)
		}
	}
}

// approveRollout has sam approve a role that is then narrowed, and eve and fay the final one. It
// returns the trail from their answers on.
func (w *world) approveRollout() *textTrail {
	role := fleet.AccessRole{
		Rules:     []fleet.AccessRule{{Operations: []string{policy.SendCommand}}},
		Approvers: &fleet.Approvers{From: []string{"role:dba"}, Required: 2},
	}
	w.role("dba", role)
	for _, name := range []string{"bob", "eve", "fay", "sam"} {
		w.operator(name, "dba")
	}

	rollout := w.json(&fleet.Window{Duration: "10m", Tasks: []task{{Name: "t", Script: "true", Targets: targets{{All: true}}}}})
	request := entry.SignalV1{Action: fleet.SignalStart, Type: fleet.RolloutType, Role: "dba", Comment: "restore", Content: string(rollout)}
	testcheck.NoError(w.t, w.try("bob", request))
	w.approve("sam")

	w.wait(time.Second)
	role.Rules = onLabel("db", policy.SendCommand).Rules
	w.role("dba", role)

	trail := new(textTrail)
	w.fsm.SetTrail(trail)
	w.approve("eve", "fay")
	return trail
}

func TestTrailDescribesApprovedRole(t *testing.T) {
	w := newWorld(t)
	w.approveRollout().want(t,
		`"ApprovalAccess":"root on role=db"`,
		`"ApprovalReason":"restore","ApprovalRequester":"bob","ApprovalRole":"dba"`,
		`"ApprovalRole":"dba","ApprovedBy":"eve,fay"`)
}

func TestTrailDescribesApprovedStep(t *testing.T) {
	w := newWorld(t)
	w.operator("eve")
	w.runbook("ada", approve("eve"), shell("deploy", "a", "true"))

	trail := new(textTrail)
	w.fsm.SetTrail(trail)
	w.approve("eve")
	trail.want(t, `"ApprovalRequester":"ada","ApprovalRunbook":"r"`, `"ApprovedBy":"eve"`)
}
