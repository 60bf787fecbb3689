package client

import (
	"strings"
	"testing"

	"fleet/node/fleet"
)

// The messages are those of releases 0.1.0 and 0.2.0.
func TestExplainOldVoter(t *testing.T) {
	for _, tt := range []struct {
		operation     string
		kind          fleet.Kind
		message, want string
		upgrade       bool
	}{
		{"QueryInventory", fleet.NotFound, `there is no operation at "/v1/QueryInventory"`, "older release that does not support QueryInventory", true},
		{"PutOperator", fleet.NotFound, `there is no operation "PutOperator"`, "older release that does not support PutOperator", true},
		{"CreateOperator", fleet.Invalid, `there is no operation "GetSecrets" to grant`, "does not have the permission GetSecrets", true},
		{"SendCommand", fleet.Invalid, `the request cannot be read: JSON: unknown key "DeliverSeconds"`, "DeliverSeconds", true},
		{"CreateOperator", fleet.Invalid, `there is no operation "Typo" to grant`, `no operation "Typo"`, false},
		{"LocalStatus", fleet.NotFound, `there is no operation at "/v1/LocalStatus"`, "no operation at", false},
		{"DescribeNodes", fleet.NotFound, `there is no node "web1"`, `no node "web1"`, false},
	} {
		got := explainOldVoter(tt.operation, fleet.Errorf(tt.kind, "%s", tt.message))
		if got.Kind != tt.kind || !strings.Contains(got.Message, tt.want) || strings.Contains(got.Hint, "upgrade the voters") != tt.upgrade {
			t.Errorf("%s: got %v, %q, hint %q", tt.message, got.Kind, got.Message, got.Hint)
		}
	}
}

func TestExplainOldAgent(t *testing.T) {
	got := explainOldAgent("AppointOperator", fleet.Errorf(fleet.NotFound, `the local socket has no "/v1/AppointOperator"`))
	if got.Kind != fleet.NotFound || !strings.Contains(got.Message, "older release") || !strings.Contains(got.Hint, "upgrade fleet on this host") {
		t.Errorf("got %v, %q, hint %q", got.Kind, got.Message, got.Hint)
	}
}
