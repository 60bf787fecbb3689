package gateway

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
		{"web1", 1, fleet.ReasonForged, associationFailed},
		{"web2", 1, fleet.ReasonForged, associationSuccess},
		{"web2", 101, fleet.ReasonForged, associationFailed},
		{"web2", 101, fleet.ReasonDoubtful, associationFailed},
		{"web2", 101, "", associationSuccess},
	} {
		r := &fleet.ExecutionView{Failed: []string{c.named}}
		r.Hosts.Failed = c.failed
		got := associationTargetOf("id", r, &fleet.StepView{Reason: c.reason}, &ssm.CommandInvocation{InstanceName: "web1", Status: associationSuccess})
		if got.Status != c.want {
			t.Errorf("%+v: got %s", c, got.Status)
		}
	}
}
