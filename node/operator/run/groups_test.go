package run

import (
	"slices"
	"strings"
	"testing"

	"fleet/node/fleet"
)

func TestReleasedHostIsTooOldForStoredInterpolation(t *testing.T) {
	const reason = "document: 8:7: parameters.integration.interpolationType: it must be ENV_VAR or text" // from release 0.2.0
	got := new(Answers).remedy(fleet.InvocationEvent{Name: "web1", StatusDetails: "Undeliverable", Reason: reason})
	if !strings.Contains(got, "upgrade the host with fleet upgrade") {
		t.Errorf("got the remedy %q", got)
	}
}

func TestRemarksIncludeSkipsForThePlatform(t *testing.T) {
	for reason, want := range map[string]int{
		"skipped: aws:runShellScript is not supported on Windows":                     1,
		`skipped: unsatisfied preconditions: "StringEquals": [platformType, Windows]`: 1,
		`skipped: unsatisfied preconditions: "StringEquals": [{{ Check }}, False]`:    0,
		"skipped: windowsStep": 0,
	} {
		answers := Answers{Final: map[fleet.NodeID]fleet.InvocationEvent{"1": {Name: "web1", Status: "Success", Reason: reason}}}
		if got := answers.Remarks(); len(got) != want {
			t.Errorf("%s: got %v, want %d remarks", reason, got, want)
		}
	}
}

// Wherever the advice is to rerun a command that the voters sent, it also names the way for an association.
func TestRerunAdviceExceptsAssociations(t *testing.T) {
	for state, advice := range remedies {
		if reruns := strings.Contains(advice, "command rerun"); reruns != slices.Contains(rerunStates, state) {
			t.Errorf("%s: the advice is a rerun: %t, but rerunStates disagrees", state, reruns)
		}
	}

	notStarted := fleet.InvocationEvent{Status: "Cancelled", StatusDetails: "Terminated"}
	for command, want := range map[string]bool{fleet.DerivedID("rollout"): true, fleet.RandomID(): false} {
		advice := NewAnswers(fleet.CommandID(command)).remedy(notStarted)
		if strings.Contains(advice, "fleet state run") != want {
			t.Errorf("%s: got %q, want a mention of fleet state run: %t", command, advice, want)
		}
	}
}
