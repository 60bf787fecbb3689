package api

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"fleet/node/api/client"
	"fleet/node/cluster/audit"
	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/peer/presence"
	"fleet/node/protocol/auditformat"
	"fleet/raftfsm"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// eventTeams is the teams fixture with an audit trail.
type eventTeams struct {
	*teams
	trail *audit.Store
	notes *noteList
}

func newEventTeams(t *testing.T) *eventTeams {
	w := &eventTeams{trail: audit.Open(t.TempDir())}
	w.teams, w.notes = notedTeams(t, func(cfg *Config) { cfg.Trail = w.trail })
	w.write(func(txn *state.Txn) { txn.SetFeatures(entry.MaxLevel, 1) })
	return w
}

// line adds a line to the trail. The time of line N is N seconds after the epoch.
func (w *eventTeams) line(r fleet.AuditRecord, hosts ...int) {
	r.Seq, r.Prev = w.store.Audit().Seq+1, w.store.Audit().Hash.String()
	r.Time = epoch.Add(time.Duration(r.Seq) * time.Second).UTC().Format(fleet.AuditTimeLayout)
	for _, i := range hosts {
		r.Hosts = append(r.Hosts, raftfsm.AuditHosts(w.store.View, nodeID(i))...)
	}
	if r.Action != "" { // an empty Action simulates a line that this voter lacks
		w.trail.Append(r.Seq, entry.EncodeLine(&r))
	}
	w.write(func(txn *state.Txn) { txn.PutAudit(state.Audit{Seq: r.Seq, Hash: fleet.Sum(entry.EncodeLine(&r))}) })
}

func parameterChange(name string) fleet.AuditRecord {
	return fleet.AuditRecord{Activity: fleet.Activity{
		Kind: fleet.AuditChange, Action: "DefineParameter", Operator: "admin", Target: name, Detail: map[string]string{"Operation": "Update"},
	}}
}

func (f *fixture) listEvents(req fleet.ListEventsRequest) (all []fleet.Event, missing uint64) {
	f.t.Helper()
	testcheck.NoError(f.t, f.client().Events(f.t.Context(), req, func(b *client.EventBatch) error {
		all, missing = append(all, b.Events...), missing+b.Missing
		return nil
	}))
	return all, missing
}

func TestScopedEvents(t *testing.T) {
	w := newEventTeams(t)
	type text = map[string]string
	add := func(action, outcome, target string, d text, hosts ...int) {
		r := fleet.AuditRecord{Activity: fleet.Activity{Kind: fleet.AuditEvent, Action: action, Outcome: outcome, Operator: "admin", Target: target, Detail: d}}
		if action == fleet.ActionHostLost || action == fleet.ActionWarning || action == fleet.ActionAssociation {
			r.Voter = nodeID(hushVoter)
		}
		w.line(r, hosts...)
	}
	deploy := func(total, succeeded string) text {
		return text{"Document": "web-deploy", "HostCount": total, "Succeeded": succeeded}
	}
	add("SendCommand", "Success", uuid(mixedCommand), deploy("4", ""), web1, hushDB, hushRemoved, hushEligible)
	add(fleet.ActionHostResult, "Success", uuid(mixedCommand), deploy("", ""), web1, hushEligible)
	add(fleet.ActionEndCommand, "Failed", uuid(mixedCommand), deploy("4", "2"), hushDB, hushRemoved)
	add(fleet.ActionEndCommand, "Failed", uuid(mixedArchived), deploy("4", "2"), hushDB, hushRemoved)
	add(fleet.ActionEndCommand, "Failed", uuid(mixedArchived), deploy("400", "2"), hushDB) // web1 may be among the unlisted hosts
	add(fleet.ActionEndCommand, "TimedOut", uuid(noSuchCommand), deploy("9", "7"), webRemoved, hushDB)
	add(fleet.ActionEndCommand, "Failed", uuid(hushPruned), deploy("1", "0"), hushDB)
	add(fleet.ActionHostResult, "Failed", uuid(hushDocument), text{"Document": "hush-document"}, web2)
	add(fleet.ActionHostResult, "Failed", uuid(hushAccount), text{"Document": "web-deploy", "RunAs": "hush-account"}, web2)
	add(fleet.ActionStartSession, "Success", uuid(hushRootSession), text{"Document": entry.SessionDocument, "Comment": "hush-reason"}, web1)
	add(fleet.ActionStartSession, "Success", uuid(webPruned), text{"Document": entry.SessionDocument, "RunAs": "deploy"}, web1)
	add(fleet.ActionExecution, "Failed", "hush-window", text{"Type": fleet.WindowType, "Execution": uuid(hushRun), "Failed": "1"}, web1)
	add(fleet.ActionExecution, "Failed", "web-window", text{"Type": fleet.WindowType, "Execution": uuid(webRun), "Failed": "1", "Offline": "1"}, hushDB, web1)
	add(fleet.ActionExecution, "Failed", "hush-operator", text{"Type": fleet.RolloutType, "Execution": uuid(noSuchCommand), "StartedBy": "hush-operator"})
	add("DefineWindow", "Success", "hush-window", text{"Operation": "Create"})
	add(fleet.ActionAssociation, "Failed", "hush-association", nil, web1)
	add(fleet.ActionHostLost, "", "", nil, hushDB)
	add(fleet.ActionHostLost, "", "", nil, web2)
	add("DeregisterManagedInstance", "Success", "", nil, webRemoved)
	add("DeregisterManagedInstance", "Success", "", nil, hushRemoved)
	add(fleet.ActionWarning, "", "Own", text{"Message": "hush-warning"})
	w.line(parameterChange("/web/port"))
	w.line(parameterChange("/hush-path/hush-name"))

	everything := fleet.ListEventsRequest{Pattern: `{"version": ["0"]}`}
	all, _ := w.listEvents(everything)
	for _, reader := range []*fixture{w.web, w.lease} {
		events, _ := reader.listEvents(everything)
		var got []string
		for _, e := range slices.Backward(events) {
			summary, _, _ := strings.Cut(e.Summary(), "; see")
			got = append(got, fmt.Sprintf("%t %s", e.Failure(), summary))
			if !slices.ContainsFunc(all, func(other fleet.Event) bool { return other.ID == e.ID }) {
				t.Errorf("%q has another ID for the administrator", e.Summary())
			}
		}
		want := []string{
			"false Command web-deploy by admin was sent to web1",
			"false Command web-deploy by admin succeeded on web1",
			"false Command web-deploy by admin succeeded: 1 succeeded",
			"false Command web-deploy by admin succeeded: 1 succeeded",
			"true Command web-deploy by admin failed: it did not succeed on web0",
			"false Session of admin as deploy on web1 started",
			"true Window web-window failed: 1 failed, 1 offline (web1)",
			"true Host web2 is offline: the voters have had no heartbeat since they started or it joined",
			"false Host web0 was removed by admin",
			"false Parameter /web/port was updated by admin",
		}
		if reader == w.lease { // the lease does not own the window
			want = slices.Delete(want, 6, 7)
		}
		if !slices.Equal(got, want) {
			t.Errorf("%s reads:\n%s", reader.cred.Operator, strings.Join(got, "\n"))
		}
		if encoded, _ := json.Marshal(events); hushed.Match(encoded) {
			t.Errorf("%s reads %q", reader.cred.Operator, hushed.FindAll(encoded, -1))
		}
		if hidden, _ := reader.listEvents(fleet.ListEventsRequest{InstanceIds: []fleet.NodeID{nodeID(hushDB)}}); len(hidden) > 0 {
			t.Errorf("asking for a hidden host finds %+v", hidden)
		}
	}

	// A sender reads their own pruned command, but not the labels of a hidden host.
	w.line(fleet.AuditRecord{Activity: fleet.Activity{Kind: fleet.AuditEvent, Action: fleet.ActionHostResult, Operator: "wendy", Target: uuid(noSuchCommand)}}, hushDB)
	if events, _ := w.web.listEvents(everything); events[0].Text("host-name") != "hush-db1" || fmt.Sprint(events[0].Detail["labels"]) != "map[]" {
		t.Errorf("the sender reads %+v", events[0])
	}
	w.line(fleet.AuditRecord{Activity: fleet.Activity{Kind: fleet.AuditEvent, Action: fleet.ActionEndCommand, Operator: "wendy", Target: uuid(noSuchCommand)}}, hushDB)
	if events, _ := w.web.listEvents(everything); fmt.Sprint(events[0].Detail["host-names"], events[0].Detail["host-labels"]) != "[hush-db1] map[]" {
		t.Errorf("the sender reads %+v", events[0])
	}
}

func TestListEventsAcrossSegments(t *testing.T) {
	w := newEventTeams(t)
	const lines = 2*auditformat.SegmentLines + 100
	for seq := 1; seq <= lines; seq++ {
		if seq == 1500 || seq == 1501 {
			w.line(fleet.AuditRecord{})
		} else {
			w.line(parameterChange(fmt.Sprint(seq)))
		}
	}
	at := func(seq int) fleet.Instant {
		return fleet.InstantOf(epoch.Add(time.Duration(seq) * time.Second).UnixNano())
	}
	for _, c := range []struct {
		req  fleet.ListEventsRequest
		want string
	}{
		{fleet.ListEventsRequest{}, "2146 events from 2148 to 1, 2 missing"},
		{fleet.ListEventsRequest{Next: 7}, "7 events from 7 to 1, 0 missing"},
		{fleet.ListEventsRequest{Since: at(2100)}, "49 events from 2148 to 2100, 0 missing"},
		{fleet.ListEventsRequest{Since: at(1024), Until: at(1026)}, "2 events from 1025 to 1024, 0 missing"},
		{fleet.ListEventsRequest{Until: at(1025), Pattern: `{"detail": {"name": ["5", "1024"]}}`}, "2 events from 1024 to 5, 0 missing"},
	} {
		events, missing := w.listEvents(c.req)
		if got := fmt.Sprintf("%d events from %s to %s, %d missing", len(events), events[0].Text("name"), events[len(events)-1].Text("name"), missing); got != c.want {
			t.Errorf("%+v: got %s, want %s", c.req, got, c.want)
		}
	}
	for want, req := range map[string]fleet.ListEventsRequest{
		"unknown preset": {On: []string{"failures"}}, "mutually exclusive": {Follow: true, Until: 1}, "web1": {InstanceIds: []fleet.NodeID{"web1"}},
	} {
		testcheck.Error(t, w.client().Events(t.Context(), req, nil), fleet.Invalid, want)
	}
}

func TestFollowEventsChecksPermissions(t *testing.T) {
	w := newEventTeams(t)
	w.line(parameterChange("/web/old"))
	var got []string
	started := false
	err := w.web.client().Events(t.Context(), fleet.ListEventsRequest{Follow: true}, func(b *client.EventBatch) error {
		if !started {
			started = true
			w.line(parameterChange("/web/first"))
		}
		for _, e := range b.Events {
			switch got = append(got, e.Text("name")); len(got) {
			case 1:
				w.putRole("web", fleet.AccessRule{Operations: []string{"GetSecrets"}, Paths: []string{"/other"}})
				w.line(parameterChange("/web/second"))
				w.line(parameterChange("/other/third"))
			case 2:
				w.write(func(txn *state.Txn) {
					txn.RevokeOperator(&state.FormerOperator{Operator: *txn.Operator("wendy"), Ended: 1, Index: 2})
				})
				w.line(parameterChange("/other/fourth"))
			default:
				return errors.New("too many events")
			}
		}
		return nil
	})
	testcheck.Error(t, err, fleet.Unauthenticated, "no longer known")
	if !slices.Equal(got, []string{"/web/first", "/other/third"}) {
		t.Errorf("got %q", got)
	}
	if a := w.notes.one(t, "the end of the stream"); a.Kind != fleet.AuditDenial || a.Action != "ListEvents" || a.Operator != "wendy" {
		t.Errorf("noted %+v", a)
	}
}

func TestListEventsUntilReportsMissingSegments(t *testing.T) {
	w := newEventTeams(t)
	const lacking = 3 * auditformat.SegmentLines // as on a new voter
	for range lacking {
		w.line(fleet.AuditRecord{})
	}
	w.line(parameterChange("/late"))
	_, missing := w.listEvents(fleet.ListEventsRequest{Until: fleet.InstantOf(epoch.Add(lacking * time.Second).UnixNano())})
	if missing != lacking {
		t.Errorf("%d lines are reported missing, want %d", missing, lacking)
	}
}

func TestObserve(t *testing.T) {
	w := newTeams(t)
	w.stateWriter.set(func(c *fakeStateWriter) {
		c.seen[nodeID(web2)] = presence.Seen{LastSeen: epoch, Warnings: []string{"VersionSkew"}}
		c.seen[nodeID(hushVoter)] = presence.Seen{LastSeen: epoch, Warnings: []string{"VersionSkew"}}
		c.seen[nodeID(hushEligible)] = presence.Seen{LastSeen: epoch.Add(-time.Hour), Warnings: []string{"DiskFull"}}
	})
	o, err := NewServer(Config{StateWriter: w.stateWriter, Now: w.clock, Logger: discard()}).Observe(t.Context(), w.store)
	testcheck.NoError(t, err)
	var got []string
	for _, warning := range o.Warnings {
		if warning.Standing {
			continue
		}
		got = append(got, warning.Code+":"+w.store.NodeName(warning.Host))
		if warning.Code == "VersionSkew" && !warning.Secondary {
			t.Error("VersionSkew counts as a failure, although every upgrade causes it")
		}
		if warning.Lingers != (warning.Code == "VoterUnreachable" && !warning.Secondary) || (warning.Host == "") != (len(warning.Others) > 0) {
			t.Errorf("%+v", warning)
		}
	}
	slices.Sort(got)
	if want := "ClockOff:hush-db1 ClockOff:web1 ClonedIdentity:hush-db1 Unstable:hush-db1 VersionSkew: VoterUnreachable:"; strings.Join(got, " ") != want || len(o.Offline) != 1 {
		t.Errorf("warnings %q, offline %v", got, o.Offline)
	}
}

func BenchmarkObserve(b *testing.B) {
	f := newFixture(b)
	seen := map[fleet.NodeID]presence.Seen{}
	f.write(func(txn *state.Txn) {
		for i := range 10_000 {
			txn.PutNode(newNode(i, fmt.Sprint("web", i), nil))
			seen[nodeID(i)] = presence.Seen{LastSeen: epoch}
		}
	})
	f.stateWriter.set(func(c *fakeStateWriter) { c.seen = seen })
	s := NewServer(Config{StateWriter: f.stateWriter, Now: f.clock, Logger: discard()})
	for b.Loop() {
		_, err := s.Observe(b.Context(), f.store)
		testcheck.NoError(b, err)
	}
}
