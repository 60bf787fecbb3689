package api

import (
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"fleet/node/api/scope"
	"fleet/node/fleet"
	"fleet/node/lib/quota"
	"fleet/node/lib/testcheck"
	"fleet/raftfsm/state"
)

func (f *fixture) revoke() {
	f.write(func(txn *state.Txn) {
		l := *txn.Lease(f.key().ID())
		l.Revoked = f.clock().UnixNano()
		txn.PutLease(&l)
	})
}

func TestDescribeLeases(t *testing.T) {
	w := newTeams(t)
	w.web.addLease("expired", -time.Minute, "web")
	w.web.addLease("revoked", time.Hour, "web").revoke()
	w.web.addLease("wide", time.Hour, "viewer")
	w.as("wendy").addLease("orphan", time.Hour, "web") // issued by an earlier operator with the same name
	for _, c := range []struct {
		as   *fixture
		req  fleet.DescribeLeasesRequest
		want string
	}{
		{w.fixture, fleet.DescribeLeasesRequest{}, "hush-lease=active web-ci=active wide=suspended"},
		{w.fixture, fleet.DescribeLeasesRequest{Parent: "hush-operator"}, "hush-lease=active"},
		{w.fixture, fleet.DescribeLeasesRequest{Name: "orphan", Ended: true}, "orphan=revoked"},
		{w.web, fleet.DescribeLeasesRequest{Ended: true, MaxResults: 1}, "expired=expired revoked=revoked web-ci=active wide=suspended"},
		{w.lease, fleet.DescribeLeasesRequest{Ended: true}, "web-ci=active"},
		{w.lead, fleet.DescribeLeasesRequest{}, "web-ci=active"},
	} {
		var all []fleet.LeaseView
		for api, req := c.as.client(), c.req; ; {
			page := ask[fleet.DescribeLeasesResult](t, api, "DescribeLeases", req)
			if all, req.NextToken = append(all, page.Leases...), page.NextToken; req.NextToken == "" {
				break
			}
		}
		wantNames(t, fmt.Sprintf("%s %+v", c.as.cred.Operator, c.req), all, func(l fleet.LeaseView) string { return string(l.Name) + "=" + l.Status }, c.want)
	}
}

func TestStoppedDependents(t *testing.T) {
	w := newTeams(t)
	w.web.addLease("wide", time.Hour, "viewer")
	stopped := func(as *fixture) []fleet.Dependent {
		all := ask[fleet.DescribeDependentsResult](t, as.client(), "DescribeDependents", fleet.DescribeDependentsRequest{Stopped: true}).Dependents
		return slices.DeleteFunc(all, func(d fleet.Dependent) bool { return d.Type != "lease" })
	}
	reason := func(d fleet.Dependent) string { return d.Name + ": " + d.Reason }
	wantNames(t, "admin", stopped(w.fixture), reason, `wide: operator "wendy", who issued it, no longer has permission to read all hosts`)
	wantNames(t, "another lease", stopped(w.lease), reason, "")
}

func TestDescribeDependents(t *testing.T) {
	w := newTeams(t)
	w.web.define(fleet.GrantType, "/web/app", []byte("{}"))
	w.web.define(fleet.GrantType, "/hush-earlier", []byte("{}"))
	w.web.addLease("expired", -time.Minute, "web")
	dependents := func(as *fixture, name, want string) {
		t.Helper()
		got := ask[fleet.DescribeDependentsResult](t, as.client(), "DescribeDependents", fleet.DescribeDependentsRequest{Name: name})
		wantNames(t, name, got.Dependents, func(d fleet.Dependent) string { return d.Type + ":" + d.Name }, want)
	}
	dependents(w.fixture, "wendy", "grant:/hush-earlier grant:/web/app lease:web-ci window:web-window")
	dependents(w.lead, "wendy", "grant:"+scope.HiddenName+" grant:/web/app lease:web-ci window:web-window")
	dependents(w.fixture, "lee", "")
	// Filtering by one operator or role excludes dependents that others own.
	for _, req := range []fleet.DescribeDependentsRequest{{Stopped: true, Name: "nobody"}, {Stopped: true, Roles: []string{"viewer"}}} {
		if got := ask[fleet.DescribeDependentsResult](t, w.client(), "DescribeDependents", req).Dependents; len(got) > 0 {
			t.Errorf("%+v: %+v", req, got)
		}
	}

	// Only the other team's role allows the script in the two windows.
	stopped := ask[fleet.DescribeDependentsResult](t, w.client(), "DescribeDependents", fleet.DescribeDependentsRequest{Stopped: true}).Dependents
	wantNames(t, "stopped", slices.DeleteFunc(stopped, func(d fleet.Dependent) bool { return d.Type != "window" }), func(d fleet.Dependent) string { return d.Name }, "web-window")
	testcheck.Error(t, w.web.client().Call(t.Context(), "DescribeDependents", object{"Name": "lee"}, nil), fleet.Denied, "requires Read")
	testcheck.Error(t, w.client().Call(t.Context(), "DescribeDependents", object{"Name": "nobody"}, nil), fleet.NotFound, "not found")
}

func TestWindowOfATeam(t *testing.T) {
	w := newTeams(t)
	got := ask[fleet.DescribeWindowsResult](t, w.client(), "DescribeWindows", fleet.DescribeWindowsRequest{Name: "web-window"})
	if n := got.Windows[0].Hosts["restart"]; n != 2 {
		t.Errorf("the task selects %d hosts, want the two of its owner", n)
	}
	testcheck.Error(t, w.lead.client().Call(t.Context(), "DescribeWindows", object{"Name": "db"}, nil), fleet.Denied, "names that start with web-")
}

func TestCheckAccess(t *testing.T) {
	w := newTeams(t)
	w.define("Document", "web-deploy", []byte("edited"))
	admin := w.client()
	for _, c := range []struct {
		req     fleet.CheckAccessRequest
		allowed bool
		reason  string
	}{
		{fleet.CheckAccessRequest{Operation: "SendCommand", Host: "web1", Document: "web-deploy:1"}, true, "role web allows SendCommand"},
		{fleet.CheckAccessRequest{Operation: "SendCommand", Host: "web1", Document: "web-deploy"}, false, "a different version"},
		{fleet.CheckAccessRequest{Operation: "SendCommand", Host: "web1", Document: "web-deploy:99"}, false, "a different version"},
		{fleet.CheckAccessRequest{Operation: "SendCommand", Host: "hush-db1"}, false, "only on hosts with role=web"},
		{fleet.CheckAccessRequest{Operation: "SendCommand", Host: "hush-voter"}, false, "excludes voters"},
		{fleet.CheckAccessRequest{Operation: "StartSession", Account: "root"}, false, "only as deploy"},
		{fleet.CheckAccessRequest{Operation: "Read", Name: "/web/port"}, true, "parameters below /web"},
		{fleet.CheckAccessRequest{Operation: "CreateBackup"}, false, "CreateBackup is missing"},
	} {
		c.req.Operator = "wendy"
		if got := ask[fleet.CheckAccessResult](t, admin, "CheckAccess", c.req); got.Allowed != c.allowed || !strings.Contains(got.Reason, c.reason) {
			t.Errorf("%+v: %+v", c.req, got)
		}
	}
	if got := ask[fleet.CheckAccessResult](t, w.lease.client(), "CheckAccess", object{"Operation": "StartSession", "Host": "web2"}); !got.Allowed || got.Role != "web" {
		t.Errorf("the caller's own: %+v", got)
	}
	w.putRole("issuer", fleet.AccessRule{Operations: []string{"CreateLease"}})
	w.addOperator("ida", "issuer").addLease("ida-ci", time.Hour, "issuer")
	for name, want := range map[string]bool{"ida": true, "ida-ci": false} {
		if got := ask[fleet.CheckAccessResult](t, admin, "CheckAccess", object{"Operator": name, "Operation": "CreateLease"}); got.Allowed != want {
			t.Errorf("CreateLease by %s: %+v", name, got)
		}
	}
	w.stateWriter.set(func(c *fakeStateWriter) { c.eligible = []fleet.NodeID{nodeID(web1)} })
	for operation, want := range map[string]bool{"StartSession": false, "Read": true} {
		if got := ask[fleet.CheckAccessResult](t, admin, "CheckAccess", object{"Operator": "wendy", "Operation": operation, "Host": "web1"}); got.Allowed != want {
			t.Errorf("%s on an eligible host: %+v", operation, got)
		}
	}
	testcheck.Error(t, admin.Call(t.Context(), "CheckAccess", object{"Operation": "Fly"}, nil), fleet.Invalid, "unknown operation")
}

// The end of a lease closes idle connections, and with them the sessions that they carry.
func TestLeaseEndsItsConnections(t *testing.T) {
	for name, end := range map[string]func(w *teams, lease *fixture){
		"revoked": func(_ *teams, lease *fixture) { lease.revoke() },
		"expired": func(w *teams, _ *fixture) { w.advance(time.Second) },
		"parent lost the role": func(w *teams, _ *fixture) {
			w.write(func(txn *state.Txn) {
				txn.PutOperator(&fleet.Operator{Name: "wendy", Keys: []fleet.PublicKey{w.web.key()}, Roles: []string{"hush-role"}})
			})
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := newTeams(t)
			lasts := time.Hour
			if name == "expired" {
				lasts = 200 * time.Millisecond
			}
			lease := w.web.addLease("short", lasts, "web")
			idle := lease.dial()
			if welcome := lease.greet(idle, lease.proof(idle, nil)); !welcome.OK {
				t.Fatal(welcome.Message)
			}
			err := lease.client().Watch(t.Context(), fleet.WatchCommandRequest{CommandId: commandID(mixedRunning)}, func(e fleet.WatchEvent) error {
				if e.Command != nil {
					end(w, lease)
				}
				return nil
			})
			if kind := fleet.KindOf(err); kind != fleet.Unauthenticated {
				t.Errorf("the stream ended with %v", err)
			}
			testcheck.NoError(t, idle.SetReadDeadline(time.Now().Add(readHeaderTimeout/2)))
			_, err = io.Copy(io.Discard, idle)
			if timeout, ok := errors.AsType[net.Error](err); ok && timeout.Timeout() {
				t.Error("the idle connection is still open")
			}
		})
	}
}

func TestLeaseLogNamesParent(t *testing.T) {
	w := newTeams(t)
	w.lease.probe("GetSecrets", object{"Names": []string{"/db/password"}})
	for line := range strings.Lines(w.logged.String()) {
		if strings.Contains(line, "operation refused") && strings.Contains(line, "operator=web-ci") && strings.Contains(line, "parent=wendy") {
			return
		}
	}
	t.Errorf("log: %s", w.logged)
}

// More leases give no more requests or connections, and cannot lock out their parent.
func TestLeasesShareTheirParentsQuota(t *testing.T) {
	count := func(w *teams, try func(*fixture) bool) (leases, parent int) {
		for i := range 10 {
			if try(w.web.addLease(fleet.OperatorName(fmt.Sprint("ci", i)), time.Hour, "web")) {
				leases++
			}
		}
		for range 4 {
			if try(w.web) {
				parent++
			}
		}
		return leases, parent
	}
	w := newTeams(t, func(cfg *Config) { cfg.OperatorRate = quota.Rate{PerSecond: 1e-6, Burst: 8} })
	if leases, parent := count(w, func(f *fixture) bool {
		status, _ := f.post("GetCallerIdentity", "{}", nil)
		return status == http.StatusOK
	}); leases != 6 || parent != 2 {
		t.Errorf("%d requests of leases and %d of their parent, want 6 and 2", leases, parent)
	}
	w = newTeams(t, func(cfg *Config) { cfg.MaxConns = 16 })
	if leases, parent := count(w, func(f *fixture) bool {
		conn := f.dial()
		return f.greet(conn, f.proof(conn, nil)).OK
	}); leases != 6 || parent != 2 {
		t.Errorf("%d connections of leases and %d of their parent, want 6 and 2", leases, parent)
	}
}
