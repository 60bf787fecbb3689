package engine

// Old logs have entries of every feature level, and Apply must treat them as it did then. These tests
// lower the level only to produce such entries. The engine itself does not run below entry.MinLevel.

import (
	"encoding/base64"
	"strings"
	"testing"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/spec/policy"
	"fleet/raftfsm/entry"
)

func TestTrailOfLevel6HasNoApprovalDetails(t *testing.T) {
	w := newWorld(t)
	w.setLevel(entry.Level6)

	trail := w.approveRollout()

	trail.want(t, `"Action":"SendCommand"`)
	if text := trail.String(); strings.Contains(text, fleet.DetailApprovalID) {
		t.Errorf("got a trail with %s, want none at this level:\n%s", fleet.DetailApprovalID, text)
	}
}

func TestLabelStepOfLevel5IgnoresRecordingPolicies(t *testing.T) {
	w := newWorld(t)
	w.setLevel(entry.Level5)
	w.role("labeler", fleet.AccessRole{Rules: []fleet.AccessRule{
		{Operations: []string{policy.RemoveTags, policy.DefineRunbook, policy.SignalExecution}},
	}})
	w.operator("bob", "labeler")
	w.define("ada", fleet.RecordingPolicyType, "web", `{"Labels":[{"Key":"role","Values":["web"]}]}`)

	w.runbook("bob", labelStep("RemoveTagsFromResource", "a", "TagKeys: [role]"))

	w.want("Success: label[] Success")
}

func TestLevel5RejectsAForcedStop(t *testing.T) {
	w := newWorld(t)
	w.runbook("ada", shell("slow", "a", "true"))
	w.setLevel(entry.Level5)

	err := w.try("ada", entry.SignalV1{Action: fleet.SignalForceStop, ExecutionId: w.run})

	if err == nil {
		t.Error("a forced stop was accepted, want an error")
	}
}

func TestLevel5RejectsPackedIDs(t *testing.T) {
	w := newWorld(t)
	w.setLevel(entry.Level5)
	packed, err := entry.PackIDs([]string{string(nodeID("a"))})
	testcheck.NoError(t, err)

	err = w.try("ada", entry.SignalV1{
		Action: fleet.SignalStart, Type: fleet.RolloutType, Role: "patch", Comment: "monthly",
		PackedInstanceIds: base64.StdEncoding.EncodeToString(packed),
		Content:           string(w.json(fleet.Window{Duration: "1h", Tasks: []task{{Name: "t", Script: "true"}}})),
	})

	testcheck.Error(t, err, fleet.Invalid, "PackedInstanceIds requires release 0.4.0")
}
