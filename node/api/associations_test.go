package api

import (
	"context"
	"encoding/json"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"fleet/node/api/associationapi"
	"fleet/node/api/client"
	"fleet/node/command/engine"
	"fleet/node/feature/inventory"
	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/operator/compliance"
	"fleet/node/operator/query"
	"fleet/node/peer/presence"
	"fleet/node/peer/rpc"
	"fleet/node/spec/inventoryspec"
	"fleet/node/trust/ops"
	"fleet/raftfsm/state"
)

const (
	everywhere = `{"Script":"true","Targets":[{"All":true}],"Schedule":"boot","ComplianceSeverity":"HIGH"}`
	onWebHosts = `{"Script":"true","Targets":[{"Labels":[{"Key":"role","Values":["web"]}]}],"Schedule":"boot"}`
)

// seedAssociations adds two associations that target every host. w.stateAdmin may read one of them.
func (w *teams) seedAssociations() {
	w.putRole("state", fleet.AccessRule{Prefixes: []string{"web-"}, Operations: []string{"DefineAssociation"}})
	w.stateAdmin = w.addOperator("kim", "web", "state")
	var rows []inventoryspec.Association
	for _, name := range []string{"hush-state", "web-state"} {
		w.define(fleet.AssociationType, name, []byte(everywhere))
		w.rollOut(name, true)
		rows = append(rows, reported(name, fleet.SyncInSync))
	}
	rows[0].Reason, rows[0].Changes, rows[0].Since = "hush-reason", "hush-change", epoch.Add(-time.Hour)
	w.report(web1, epoch, rows...)
	w.report(hushDB, epoch, rows...)
}

func (w *teams) catalog(context.Context) (*engine.Catalog, error) {
	return engine.NewCatalog(w.store.Snapshot().View, nil), nil
}

// runs answers for every host with one run.
func (w *teams) runs(_ context.Context, _ fleet.NodeID, req *rpc.RunsRequest) (*rpc.RunsResponse, error) {
	if req.History {
		at := fleet.InstantOf(epoch.UnixNano())
		return &rpc.RunsResponse{Runs: []fleet.AssociationRun{{Version: 1, Started: at, Ended: at, Status: fleet.SyncFailed, Reason: "hush-reason"}}}, nil
	}
	return &rpc.RunsResponse{Runs: []fleet.AssociationRun{{Version: 1, Status: "Fine\x1b", Reason: strings.Repeat("\n", 9000), Output: "hush-output"}}}, nil
}

// rollOut stores a finished rollout of an association's newest version. The revision of
// version N is named "rN".
func (w *teams) rollOut(name string, passed bool, uses ...fleet.ExecutionUse) {
	w.write(func(txn *state.Txn) {
		v := txn.Newest(fleet.AssociationType, name)
		txn.PutExecution(&state.Execution{Created: 1000 + v.Index, Execution: fleet.Execution{
			ID: fleet.DerivedID(name, fmt.Sprint(v.N)), Type: fleet.AssociationType, Name: name, Version: v.N, Source: v.Index, Uses: uses,
			Revision: fmt.Sprint("r", v.N), Activated: passed, Status: map[bool]fleet.ExecutionStatus{true: fleet.ExecutionSuccess, false: fleet.ExecutionFailed}[passed],
		}})
	})
}

func reported(name string, status fleet.SyncStatus) inventoryspec.Association {
	return inventoryspec.Association{Name: name, Version: "1", Revision: "r1", Status: string(status), Since: epoch}
}

// report indexes a host's report.
func (w *teams) report(i int, made time.Time, rows ...inventoryspec.Association) {
	b, err := inventoryspec.Rows(rows).Pack()
	testcheck.NoError(w.t, err)
	list, err := inventory.ParseReport(inventory.Report{Fleet: w.cred.Fleet, Node: nodeID(i), Made: made.UnixNano(), Parts: []inventoryspec.Part{
		{Type: inventoryspec.AssociationType, Digest: fleet.Sum(b), Size: uint32(len(b)), Captured: made.UnixNano()},
	}}.Sign(w.cred.Key))
	testcheck.NoError(w.t, err)
	testcheck.NoError(w.t, w.inventoryDB.Take(w.t.Context(), list, map[fleet.Digest][]byte{fleet.Sum(b): b}))
}

func (w *teams) hear(i int, seen presence.Seen) {
	w.stateWriter.set(func(c *fakeStateWriter) { c.seen[nodeID(i)] = seen })
}

func (f *fixture) association(name string) fleet.AssociationView {
	all, err := f.client().Associations(f.t.Context(), name)
	if err != nil || len(all) != 1 {
		f.t.Fatalf("association %s: %+v, %v", name, all, err)
	}
	return all[0]
}

// sql returns the rows of a query as text, followed by " ?NAME" for each unknown host.
func (f *fixture) sql(req fleet.QueryInventoryRequest) string {
	a, err := query.Ask(f.t.Context(), f.client(), req)
	if err != nil {
		return "error: " + err.Error()
	}
	text := fmt.Sprint(query.Texts(a))
	for _, u := range a.Unknown {
		text += " ?" + u.Name
	}
	return text
}

// The API, SQL and compliance agree on every host, and only a current report of the active revision counts.
func TestAssociationEvidence(t *testing.T) {
	w, online := newTeams(t), presence.Seen{LastSeen: epoch, Associations: true}
	api := w.client()
	for _, test := range []struct {
		name            string
		seen            presence.Seen
		age             time.Duration
		change          func(*inventoryspec.Association)
		status          fleet.SyncStatus
		verdict, reason string
	}{
		{"in sync", online, 0, func(*inventoryspec.Association) {}, fleet.SyncInSync, "COMPLIANT", ""},
		{"corrected", online, 0, func(r *inventoryspec.Association) { r.Status, r.Corrections = "Corrected", "3" }, fleet.SyncCorrected, "COMPLIANT", "recurring drift: 3 corrections"},
		{"drifted", online, 0, func(r *inventoryspec.Association) { r.Status, r.Changes = "Drifted", "mode" }, fleet.SyncDrifted, "NON_COMPLIANT", "would change: mode"},
		{"failed", online, 0, func(r *inventoryspec.Association) { r.Status, r.Reason = "Failed", "exit 1" }, fleet.SyncFailed, "NON_COMPLIANT", "exit 1"},
		{"offline", presence.Seen{LastSeen: epoch.Add(-time.Hour), Associations: true}, 0, func(*inventoryspec.Association) {}, fleet.SyncUnknown, "UNKNOWN", "offline; last reported InSync"},
		{"old agent", presence.Seen{LastSeen: epoch}, 0, func(*inventoryspec.Association) {}, fleet.SyncUnknown, "UNKNOWN", "can only be upgraded"},
		{"stale", online, 2 * time.Hour, func(*inventoryspec.Association) {}, fleet.SyncUnknown, "UNKNOWN", "out of date"},
		{"no row", online, 0, func(r *inventoryspec.Association) { r.Name = "WEB-STATE" }, fleet.SyncUnknown, "UNKNOWN", "not reported"},
		{"other version", online, 0, func(r *inventoryspec.Association) { r.Version = "7" }, fleet.SyncUnknown, "UNKNOWN", "reports version 7"},
		{"other revision", online, 0, func(r *inventoryspec.Association) { r.Revision = "r0" }, fleet.SyncUnknown, "UNKNOWN", "other parameter values"},
		{"invalid status", online, 0, func(r *inventoryspec.Association) { r.Status = "Fine" }, fleet.SyncUnknown, "UNKNOWN", "no result"},
	} {
		t.Run(test.name, func(t *testing.T) {
			row := reported("web-state", fleet.SyncInSync)
			test.change(&row)
			w.report(web1, epoch.Add(-test.age), reported("hush-state", fleet.SyncInSync), row)
			w.hear(web1, test.seen)
			hosts, err := api.AssociationHosts(t.Context(), fleet.DescribeAssociationHostsRequest{Name: "web-state", InstanceId: nodeID(web1)})
			if err != nil || len(hosts) != 1 || hosts[0].Status != test.status {
				t.Errorf("hosts: %+v, %v", hosts, err)
			}
			got := w.sql(fleet.QueryInventoryRequest{Query: "SELECT status, severity FROM association WHERE node = 'web1' AND name = 'web-state'"})
			if !strings.HasPrefix(got, fmt.Sprintf("[[%s HIGH]]", test.status)) || strings.Contains(got, "?web1") != (test.status == fleet.SyncUnknown) {
				t.Errorf("SQL: %s", got)
			}
			list, err := compliance.Associations(t.Context(), api, "")
			testcheck.NoError(t, err)
			s := list[1]
			if h := s.Hosts[3]; s.Rule != "state:web-state" || s.Severity != "HIGH" || h.Name != "web1" || h.Status != test.verdict || !strings.Contains(h.Reason, test.reason) {
				t.Errorf("compliance: %+v", s)
			}
			if recurring := len(s.RecurringDrift) == 1 && len(s.Warnings) == 1; recurring != (test.name == "corrected") {
				t.Errorf("recurring drift: %+v", s)
			}
		})
	}
}

func TestAssociationWithoutActiveVersion(t *testing.T) {
	w := newTeams(t)
	w.define(fleet.AssociationType, "new", []byte(onWebHosts))
	w.hear(web1, presence.Seen{LastSeen: epoch})
	if v := w.association("new"); !v.Pending || v.Problem != engine.ErrWaiting.Error() || v.Hosts != (fleet.SyncCounts{Unknown: 3}) {
		t.Errorf("with only old and offline canaries: %+v", v)
	}
	w.hear(web1, presence.Seen{LastSeen: epoch, Associations: true})
	if v := w.association("new"); !v.Pending || v.Problem != "" {
		t.Errorf("with a canary: %+v", v)
	}
	w.rollOut("new", false)
	w.report(web1, epoch, reported("new", fleet.SyncInSync))
	if v := w.association("new"); v.Pending || v.ActiveVersion != 0 || v.Rollout.Activated || v.Hosts != (fleet.SyncCounts{Unknown: 3}) {
		t.Errorf("after a failed rollout: %+v", v)
	}
	w.write(func(txn *state.Txn) { // a pending rollout has no version until the voters start it
		txn.PutExecution(&state.Execution{Created: 9000, Execution: fleet.Execution{ID: uuid(99), Type: fleet.AssociationType, Name: "new", Status: fleet.ExecutionPending}})
	})
	if v := w.association("new"); v.Rollout == nil || v.Rollout.Status != fleet.ExecutionPending {
		t.Errorf("after a request to run it again: %+v", v)
	}
}

func TestAssociationComplianceOfThePast(t *testing.T) {
	w := newTeams(t)
	w.report(web1, epoch, reported("web-state", fleet.SyncFailed))
	w.voter.days.Store(2)
	w.report(web1, w.voter.Stamp(), reported("hush-state", fleet.SyncInSync), reported("web-state", fleet.SyncInSync))
	for days, want := range []string{
		"state:hush-state 1 [] 4; state:web-state 1 [web1] 3; ",
		"state:hush-state 0 [] 5; state:web-state 0 [] 5; ", // no host reported on that day
	} {
		list, err := compliance.Associations(t.Context(), w.client(), epoch.AddDate(0, 0, days).UTC().Format(time.DateOnly))
		testcheck.NoError(t, err)
		got := ""
		for _, s := range list {
			got += fmt.Sprintf("%s %d %v %d; ", s.Rule, s.Compliant, s.NonCompliant, len(s.Unknown))
		}
		if got != want {
			t.Errorf("day %d: got %s, want %s", days, got, want)
		}
	}
}

func TestAssociationOwner(t *testing.T) {
	w := newTeams(t)
	dependents := func(req fleet.DescribeDependentsRequest) string {
		var found fleet.DescribeDependentsResult
		mustCall(t, w.client(), "DescribeDependents", req, &found)
		return fmt.Sprint(found.Dependents)
	}
	w.other.define(fleet.AssociationType, "db", []byte(everywhere))
	w.rollOut("db", true)
	w.define(fleet.AssociationType, "db", []byte(everywhere))
	w.rollOut("db", false) // the first owner's version stays active
	if got := dependents(fleet.DescribeDependentsRequest{Name: "hush-operator"}); !strings.Contains(got, "{association db }") {
		t.Errorf("dependents: %s", got)
	}
	if got := dependents(fleet.DescribeDependentsRequest{Stopped: true}); strings.Contains(got, "association") {
		t.Errorf("stopped too early: %s", got)
	}
	w.putRole("hush-role", fleet.AccessRule{Operations: []string{"Read"}})
	if got := dependents(fleet.DescribeDependentsRequest{Stopped: true}); !strings.Contains(got, "{association db its owner hush-operator") {
		t.Errorf("stopped: %s", got)
	}
	if v := w.association("db"); v.Problem == "" || v.ActiveVersion != 1 || v.Hosts != (fleet.SyncCounts{Unknown: 5}) {
		t.Errorf("%+v", v)
	}
}

func TestAssociationScope(t *testing.T) {
	w := newTeams(t)
	use := func(name string) fleet.ExecutionUse {
		return fleet.ExecutionUse{Type: "Parameter", Name: name, Version: 1, Stamp: w.store.Newest("Parameter", name).Stamp}
	}
	w.rollOut("web-state", true, use("/web/port"), use("/web-hush"))
	if v := w.stateAdmin.association(""); v.Hosts != (fleet.SyncCounts{InSync: 1, Unknown: 1}) || fmt.Sprint(v.Rollout.Uses) != "[/web/port:1]" || !v.Rollout.Activated {
		t.Errorf("%+v, rollout %+v", v, v.Rollout)
	}
	hosts, err := w.stateAdmin.client().AssociationHosts(t.Context(), fleet.DescribeAssociationHostsRequest{})
	if err != nil || len(hosts) != 2 || hushed.MatchString(fmt.Sprint(hosts)) {
		t.Errorf("hosts: %+v, %v", hosts, err)
	}
	if list, err := compliance.Associations(t.Context(), w.web.client(), ""); len(list) > 0 || err != nil {
		t.Errorf("compliance without any visible association: %+v, %v", list, err)
	}

	// Of the hosts that the caller may read, only web1 is online. The caller may not read its output.
	t.Run("history", func(t *testing.T) {
		api := w.stateAdmin.client()
		req := fleet.DescribeAssociationHistoryRequest{Name: "web-state"}
		var listed, found fleet.DescribeAssociationHistoryResult
		testcheck.NoError(t, ops.DescribeAssociationHistory.Call(t.Context(), api, req, &listed))
		if len(listed.Executions) != 1 {
			t.Fatalf("got the executions %+v, want only that of web1", listed.Executions)
		}

		req.ExecutionId = listed.Executions[0].ExecutionId
		testcheck.NoError(t, ops.DescribeAssociationHistory.Call(t.Context(), api, req, &found))
		if got := found.Executions[0].Results[0]; got.InstanceId != nodeID(web1) || got.Status != fleet.SyncFailed || hushed.MatchString(got.Reason) {
			t.Errorf("got the result %+v, want the failure of web1 without its reason", got)
		}
	})

	t.Run("runs", func(t *testing.T) {
		req := fleet.DescribeAssociationRunsRequest{Name: "web-state", InstanceId: nodeID(web1)}
		if _, err := w.stateAdmin.client().AssociationRuns(t.Context(), req); fleet.KindOf(err) != fleet.Denied {
			t.Errorf("without permission to read scripts' output: %v", err)
		}
		w.putRole("scripts", fleet.AccessRule{Operations: []string{"SendCommand"}, Labels: webLabels})
		api := w.addOperator("sam", "scripts", "state").client()
		got, err := api.AssociationRuns(t.Context(), req)
		testcheck.NoError(t, err)
		if run := got.Runs[0]; run.Output == "" || run.Status != fleet.SyncUnknown || len(run.Reason) > 600 || strings.Contains(run.Reason, "\n") {
			t.Errorf("%+v", run)
		}
		req.InstanceId = nodeID(web2)
		if _, err := api.AssociationRuns(t.Context(), req); fleet.KindOf(err) != fleet.Conflict || !strings.Contains(err.Error(), "offline") {
			t.Errorf("an offline host: %v", err)
		}
	})

	t.Run("SQL", func(t *testing.T) {
		w.putRole("any-host", fleet.AccessRule{Operations: []string{"SendCommand"}})
		for _, who := range []*fixture{w.stateAdmin, w.addOperator("al", "any-host", "state")} {
			for _, rewind := range []fleet.Instant{0, fleet.InstantOf(epoch.UnixNano())} { // assessed and reported rows
				ask := func(sql string) string { return who.sql(fleet.QueryInventoryRequest{Query: sql, Rewind: rewind}) }
				if got := ask("SELECT name, reason, changes FROM Association WHERE node = 'web1'"); !strings.HasPrefix(got, "[[web-state  ]]") {
					t.Errorf("%s gets %s", who.cred.Operator, got)
				}
				if got := ask("SELECT name FROM row_association"); !strings.Contains(got, "no such table") {
					t.Errorf("%s gets %s from the index", who.cred.Operator, got)
				}
			}
		}
	})
}

// BenchmarkAssociations reads 10 associations of 3,000 hosts.
func BenchmarkAssociations(b *testing.B) {
	w := manyAssociations(b, 3000, 10, "")
	api := w.client()
	for name, read := range map[string]func() error{
		"list": func() error { _, err := api.Associations(b.Context(), ""); return err },
		"one": func() error {
			_, err := api.AssociationHosts(b.Context(), fleet.DescribeAssociationHostsRequest{Name: "a0"})
			return err
		},
		"compliance": func() error { _, err := compliance.Associations(b.Context(), api, ""); return err },
		"sql": func() error {
			_, err := query.Ask(b.Context(), api, fleet.QueryInventoryRequest{Query: "SELECT status, count(*) FROM association GROUP BY 1"})
			return err
		},
	} {
		b.Run(name, func(b *testing.B) {
			for b.Loop() {
				testcheck.NoError(b, read())
			}
		})
	}
}

// manyAssociations adds associations a0, a1 and so on, and new hosts that they target.
func manyAssociations(t testing.TB, hosts, associations int, text string, change ...func(*Config)) *teams {
	w := newTeams(t, change...)
	var rows []inventoryspec.Association
	for i := range associations {
		name := fmt.Sprint("a", i)
		w.define(fleet.AssociationType, name, []byte(strings.Replace(onWebHosts, "web", "many", 1)))
		w.rollOut(name, true)
		rows = append(rows, reported(name, fleet.SyncInSync))
		rows[i].Reason, rows[i].Changes = text, text
	}
	for i := 100; i < 100+hosts; i++ {
		w.write(func(txn *state.Txn) { txn.PutNode(newNode(i, fmt.Sprint("n", i), map[string]string{"role": "many"})) })
		w.hear(i, presence.Seen{LastSeen: epoch, Associations: true})
		w.report(i, epoch, rows...)
	}
	return w
}

func TestAssociationPages(t *testing.T) {
	const (
		hosts        = 3
		associations = associationapi.AssociationsPage + 1
		pageSize     = 256 << 10

		// A page ends with the row that fills it, so it can exceed its size by that much.
		largestRow = 8 << 10
	)
	if associationapi.DefaultHostsPage+largestRow > client.MaxResponse {
		t.Error("a full page is too large for clients")
	}

	// Like a real voter, this one keeps its catalog between requests, because it is slow to build.
	var catalog atomic.Pointer[engine.Catalog]
	escaped := strings.Repeat("<", 1000) // six times as long in JSON
	w := manyAssociations(t, hosts, associations, escaped, func(cfg *Config) {
		cfg.hostsPage = pageSize
		cfg.Catalog = func(context.Context) (*engine.Catalog, error) { return catalog.Load(), nil }
	})
	catalog.Store(engine.NewCatalog(w.store.Snapshot().View, nil))
	api := w.client()

	views, err := api.Associations(t.Context(), "")
	if err != nil || len(views) != associations+2 {
		t.Errorf("%d associations, %v", len(views), err)
	}

	var encoded json.RawMessage
	mustCall(t, api, "DescribeAssociationHosts", fleet.DescribeAssociationHostsRequest{}, &encoded)
	if len(encoded) > pageSize+largestRow {
		t.Errorf("a page of %d bytes takes %d in JSON", pageSize, len(encoded))
	}

	var first fleet.DescribeAssociationHostsResult
	testcheck.NoError(t, json.Unmarshal(encoded, &first))
	if first.NextToken == "" {
		t.Error("one page holds all hosts")
	}
	if len(first.Hosts)%hosts == 0 {
		t.Error("the page must end within an association, to test that the next one continues there")
	}

	all, err := api.AssociationHosts(t.Context(), fleet.DescribeAssociationHostsRequest{})
	testcheck.NoError(t, err)
	distinct := map[[2]string]bool{}
	for _, h := range all {
		distinct[[2]string{h.Name, h.Host}] = true
	}
	if want := hosts*associations + 2*(hosts+5); len(all) != want || len(distinct) != want {
		t.Errorf("%d rows, %d distinct, want %d", len(all), len(distinct), want)
	}
}
