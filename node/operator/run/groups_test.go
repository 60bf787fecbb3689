package run

import (
	"strings"
	"testing"

	"fleet/node/fleet"
)

func TestReleasedHostIsTooOldForStoredInterpolation(t *testing.T) {
	const reason = "document: 8:7: parameters.integration.interpolationType: it must be ENV_VAR or text" // from release 0.2.0
	got := new(Answers).remedy(fleet.InvocationEvent{Name: "web1", StatusDetails: "Undeliverable", Reason: reason})
	if !strings.Contains(got, "too old for this document: fleet upgrade") {
		t.Errorf("got the remedy %q", got)
	}
}
