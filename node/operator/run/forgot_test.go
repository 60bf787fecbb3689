package run

import (
	"strings"
	"testing"

	"fleet/node/fleet"
)

func TestLostJournalDoesNotMeanThatNothingRan(t *testing.T) {
	rejected := fleet.InvocationEvent{
		StatusDetails: fleet.Undeliverable.Details(),
		Reason:        "the command was created before this host's journal started" + fleet.ReasonMayHaveRun,
	}
	if advice := new(Answers).remedy(rejected); !strings.Contains(advice, "may have run") {
		t.Errorf("got the advice %q", advice)
	}
}
