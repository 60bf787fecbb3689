package client

import (
	"strings"
	"testing"

	"fleet/node/fleet"
)

func TestExplainOldVoter(t *testing.T) {
	for _, tt := range []struct {
		operation     string
		cause         fleet.Cause
		message, want string
		upgrade       bool
	}{
		{"QueryInventory", fleet.UnknownOperation, "unknown operation", "older release that does not support QueryInventory", true},
		{"LocalStatus", fleet.UnknownOperation, "unknown operation", "unknown operation", false},
		{"DescribeNodes", "", `there is no node "web1"`, `no node "web1"`, false},
	} {
		got := explainOldVoter(tt.operation, fleet.Errorf(fleet.NotFound, "%s", tt.message).Because(tt.cause))
		if got.Kind != fleet.NotFound || !strings.Contains(got.Message, tt.want) || strings.Contains(got.Hint, "upgrade the voters") != tt.upgrade {
			t.Errorf("%s: got %v, %q, hint %q", tt.operation, got.Kind, got.Message, got.Hint)
		}
	}
}

func TestExplainOldAgent(t *testing.T) {
	got := explainOldAgent("AppointOperator", fleet.Errorf(fleet.NotFound, "unknown operation").Because(fleet.UnknownOperation))
	if got.Kind != fleet.NotFound || !strings.Contains(got.Message, "older release") || !strings.Contains(got.Hint, "upgrade fleet on this host") {
		t.Errorf("got %v, %q, hint %q", got.Kind, got.Message, got.Hint)
	}
}
