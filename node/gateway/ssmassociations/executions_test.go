package ssmassociations

import (
	"testing"
	"time"

	"fleet/node/fleet"
	"fleet/node/ssm"
)

// An execution names only its first failed hosts, so it may not name the one whose result is forged.
func TestUnverifiedResultsAreNotSuccess(t *testing.T) {
	for _, c := range []struct {
		named        string
		failed       int
		reason, want string
	}{
		{"web1", 1, fleet.ReasonForged, Failed},
		{"web2", 1, fleet.ReasonForged, Success},
		{"web2", 101, fleet.ReasonForged, Failed},
		{"web2", 101, fleet.ReasonDoubtful, Failed},
		{"web2", 101, "", Success},
	} {
		r := &fleet.ExecutionView{Failed: []string{c.named}}
		r.Hosts.Failed = c.failed
		got := executionTargetOf("id", r, &fleet.StepView{Reason: c.reason}, &ssm.CommandInvocation{InstanceName: "web1", Status: Success})
		if got.Status != c.want {
			t.Errorf("%+v: got %s", c, got.Status)
		}
	}
}

// A runbook has tolerated a failure on the only host. fleet shows that as failed, and SSM as a success.
func TestToleratedFailureIsASuccess(t *testing.T) {
	host := &fleet.AssociationHost{Status: fleet.SyncFailed, Tolerated: true}
	rollout := &fleet.ExecutionView{Version: 1, Status: fleet.ExecutionSuccess, Activated: true, Steps: []fleet.StepView{{}}}
	v := &fleet.AssociationView{Version: 1, ActiveVersion: 1, IsRunbook: true, Mode: fleet.ModeSSM, Rollout: rollout}
	v.Hosts.Add(host)

	overview := associationOverview(v, time.Now())

	if got := CurrentStatus(host); got != Success || overview.Status != Success {
		t.Errorf("got %s for the host and %+v overall, want Success", got, overview)
	}
}
