package audit

import (
	"bytes"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/protocol/auditformat"
)

func searchSample(t *testing.T, s *Store, trail *sampleTrail, req fleet.ListAuditRequest) ([]uint64, *fleet.ListAuditResult) {
	t.Helper()
	var found []uint64
	renamed := func(name string) []fleet.NodeID { return map[string][]fleet.NodeID{"new-name": {"mi-1"}}[name] }
	result, err := s.Search(t.Context(), &req, trail.head, renamed, bytes.Clone, func(line []byte) error {
		found = append(found, auditformat.SeqOf(line))
		return nil
	})
	testcheck.NoError(t, err)
	return found, result
}

func TestSearchFilters(t *testing.T) {
	const command = "0f8fad5b-d9cb-469f-a165-70867728950e"
	web1 := []fleet.AuditHost{{ID: "mi-1", Name: "web1"}}
	trail := new(sampleTrail)
	for _, a := range []fleet.Activity{
		{Kind: fleet.AuditChange, Action: "SendCommand", Operator: "alice", Address: "10.0.0.1:50", Target: command, Hosts: web1, Parameters: map[string]string{"commands": "echo \"Ärger\" \\ <x>\nid"}},
		{Kind: fleet.AuditEvent, Action: fleet.ActionHostResult, Operator: "alice", Outcome: "Failed", Target: command, Hosts: web1},
		{Kind: fleet.AuditEvent, Action: fleet.ActionEndCommand, Operator: "alice", Outcome: "Failed", Target: command},
		{Kind: fleet.AuditRead, Action: "GetSecrets", Operator: "ci", Parent: "alice", Address: "10.0.0.11:50", Target: "/app/db /other"},
		{Kind: fleet.AuditDenial, Action: "SendCommand", Operator: "alice2", Address: "[2001:db8::1]:50", Target: "/application web10", Detail: map[string]string{"Reason": "alice", "ClaimedName": "joiner"}},
	} {
		trail.add(a)
	}
	store := trail.store(t)
	type req = fleet.ListAuditRequest
	for _, c := range []struct {
		req  req
		want string
	}{
		{req{}, "[1 2 3 4 5]"},
		{req{Brief: true}, "[1 3 4 5]"},
		{req{Operators: []string{"Alice"}}, "[1 2 3 4]"},
		{req{Operators: []string{"ci", "alice2"}, Actions: []string{"sendcommand"}}, "[5]"},
		{req{Kinds: []string{"event"}, Outcomes: []string{"failed"}, Limit: 1}, "[3]"},
		{req{Hosts: []string{"web1"}}, "[1 2]"},
		{req{Hosts: []string{"new-name", "web10"}}, "[1 2 5]"},
		{req{Hosts: []string{"Joiner"}}, "[5]"},
		{req{Targets: []string{command[:8]}}, "[1 2 3]"},
		{req{Targets: []string{"/app"}}, "[4]"},
		{req{Addresses: []string{"10.0.0.1", "2001:DB8:0::1"}}, "[1 5]"},
		{req{Addresses: []string{"10.0.0.0/24"}}, "[1 4]"},
		{req{Text: `"ärger" \ <x>`}, "[1]"},
		{req{Text: "Prev"}, "[]"},
		{req{Period: fleet.AuditPeriod{Since: sampleStart.Add(time.Minute), Until: sampleStart.Add(3 * time.Minute)}}, "[2 3]"},
		{req{Period: fleet.AuditPeriod{Since: sampleStart.Add(time.Hour)}}, "[]"},
		{req{Period: fleet.AuditPeriod{Until: sampleStart}}, "[]"},
	} {
		if found, result := searchSample(t, store, trail, c.req); fmt.Sprint(found) != c.want || result.MissingLines+result.Damaged != 0 {
			t.Errorf("%+v: got %v (%+v), want %s", c.req, found, result, c.want)
		}
	}
}

func TestSearchReportsWhatItLacks(t *testing.T) {
	trail := newSampleTrail(3*auditformat.SegmentLines + 10)
	store := trail.store(t)
	from := func(minutes time.Duration) fleet.ListAuditRequest {
		return fleet.ListAuditRequest{Period: fleet.AuditPeriod{Since: sampleStart.Add(minutes * time.Minute)}}
	}
	if found, result := searchSample(t, store, trail, fleet.ListAuditRequest{Limit: 100}); len(found) != 100 || found[99] != trail.head.Seq || !result.More {
		t.Errorf("newest 100: %v, %+v", found, result)
	}
	testcheck.NoError(t, os.Remove(store.path(1, true)))
	for minutes, want := range map[time.Duration]string{0: "[1025-2048]", 1500: "[1025-2048]", 2100: "[]"} {
		if _, result := searchSample(t, store, trail, from(minutes)); fmt.Sprint(result.Missing) != want {
			t.Errorf("from minute %d: %+v", minutes, result)
		}
	}
	testcheck.NoError(t, store.StartAt(FirstLine(2)))
	if _, result := searchSample(t, store, trail, from(0)); result.MissingLines != 0 || result.Oldest != auditformat.TimeOf([]byte(trail.lines[2048])) {
		t.Errorf("after expiry: %+v", result)
	}
	for _, i := range []int{3075, 3081} { // an edit that hides a line from the filter
		text := strings.Join(trail.lines[3072:i], "") + strings.Replace(strings.Join(trail.lines[i:], ""), "alice", "bob", 1)
		testcheck.NoError(t, os.WriteFile(store.path(3, false), []byte(text), 0o600))
		if _, result := searchSample(t, store, trail, fleet.ListAuditRequest{Operators: []string{"alice"}}); result.Damaged != uint64(i+1) {
			t.Errorf("edited line %d: %+v", i+1, result)
		}
	}
}

func TestSearchFindsPeopleByAnyName(t *testing.T) {
	trail := new(sampleTrail)
	trail.add(fleet.Activity{Action: "SendCommand", Operator: "dev@corp"})
	trail.add(fleet.Activity{Action: "SendCommand", Operator: "dev@corp-root-1f0c", Parent: "dev@corp"})
	trail.add(fleet.Activity{Action: fleet.ActionLogin, Detail: map[string]string{"User": "Dev", "Provider": "corp"}})
	trail.add(fleet.Activity{Action: "SendCommand", Operator: "devon@corp"})
	store := trail.store(t)

	for _, typed := range []string{"dev", "DEV@corp"} {
		found, _ := searchSample(t, store, trail, fleet.ListAuditRequest{Operators: []string{typed}})
		if fmt.Sprint(found) != "[1 2 3]" {
			t.Errorf("%s finds lines %v", typed, found)
		}
	}
}

func TestSearchByAccount(t *testing.T) {
	trail := new(sampleTrail)
	for _, detail := range []map[string]string{
		{"Document": "Fleet-Session"},
		{"RunAs": "deploy"},
		{"RunAs": fleet.Personal, "Account": "kim"},
		{"RunAs": fleet.Personal, "Account": "kim", "Groups": "sudo"},
		{"User": "kim", "Groups": "staff"}, // a refused login
	} {
		trail.add(fleet.Activity{Action: "Any", Detail: detail})
	}
	store := trail.store(t)

	for account, want := range map[string]string{"root": "[1 4]", "Deploy": "[2]", "kim": "[3 4]"} {
		found, _ := searchSample(t, store, trail, fleet.ListAuditRequest{Accounts: []string{account}})
		if fmt.Sprint(found) != want {
			t.Errorf("%s finds lines %v, want %s", account, found, want)
		}
	}
}
