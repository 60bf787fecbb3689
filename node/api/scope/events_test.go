package scope

import (
	"encoding/json"
	"strings"
	"testing"

	"fleet/node/feature/events"
	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/spec/findingspec"
	"fleet/node/spec/policy"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

func TestTriggersSeeNoCause(t *testing.T) {
	const cause, host = "fleet state show ntp", "mi-00000000000000001"
	finding := findingspec.Finding{Rule: "state:ntp", Version: 1, Status: findingspec.Failed}
	record := &fleet.AuditRecord{Activity: finding.Activity(findingspec.Compliant), Voter: host}
	record.Hosts = []fleet.AuditHost{{ID: host, Name: "web1"}}
	line := entry.EncodeLine(record)

	showsCause := func(eventsOf func([]byte) ([]events.Event, error)) bool {
		all, err := eventsOf(line)
		testcheck.NoError(t, err)
		text, err := json.Marshal(all)
		testcheck.NoError(t, err)
		return strings.Contains(string(text), cause)
	}

	admin := &fleet.Operator{Name: "ada", May: []string{policy.All}}
	if !showsCause(VisibleEvents(state.New(), admin)) {
		t.Error("a notification lacks the cause")
	}
	if showsCause(TriggerEvents(state.New(), admin)) {
		t.Error("a trigger sees the cause")
	}
}
