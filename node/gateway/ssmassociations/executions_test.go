package ssmassociations

import (
	"testing"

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
