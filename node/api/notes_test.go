package api

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"fleet/node/api/apicall"
	"fleet/node/api/client"
	"fleet/node/feature/notifier"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/testcheck"
	"fleet/node/trust/ops"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// noteList collects notes.
type noteList struct {
	mu  sync.Mutex
	all []fleet.Activity
}

func (n *noteList) Add(a fleet.Activity) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.all = append(n.all, a)
}

func (*noteList) Wait(context.Context) {}

func (n *noteList) take() (all []fleet.Activity) {
	n.mu.Lock()
	defer n.mu.Unlock()
	all, n.all = n.all, nil
	return all
}

func (n *noteList) one(t *testing.T, what string) fleet.Activity {
	t.Helper()
	all := n.take()
	if len(all) != 1 {
		t.Errorf("%s left %d lines: %+v", what, len(all), all)
		return fleet.Activity{}
	}
	return all[0]
}

func notedTeams(t *testing.T, change ...func(*Config)) (*teams, *noteList) {
	notes := &noteList{}
	return newTeams(t, append(change, func(cfg *Config) { cfg.Notes = notes })...), notes
}

func TestEveryDenialIsNoted(t *testing.T) {
	w, notes := notedTeams(t)
	w.stateWriter.set(func(c *fakeStateWriter) {
		c.mutate = func(string, []byte, []byte) ([]byte, error) { return nil, fleet.Errorf(fleet.Denied, "by Apply") }
	})
	check := func(name string, who *fixture, status int) {
		t.Helper()
		if status != http.StatusForbidden && status != http.StatusUnauthorized {
			t.Errorf("%s: status %d", name, status)
		}
		a := notes.one(t, name)
		if a.Kind != fleet.AuditDenial || a.Outcome != fleet.OutcomeDenied || a.Operator != who.cred.Operator || a.Address == "" || a.Detail["Error"] == "" ||
			a.Action != name && a.Action != "RelaySession" || (a.Parent == w.web.cred.Operator) != (who == w.lease) {
			t.Errorf("%s: %+v", name, a)
		}
	}
	probes := readProbes()
	for _, r := range routes {
		if op, _ := ops.Lookup(r.name); op.Class == ops.Signed {
			status, _ := w.postSigned(r.name, "{}")
			check(r.name, w.fixture, status)
		}
		for _, req := range probes[r.name] {
			if status, _, _ := w.lease.probe(r.name, req); status == http.StatusForbidden {
				check(r.name, w.lease, status)
			} else if all := notes.take(); slices.ContainsFunc(all, func(a fleet.Activity) bool { return a.Kind == fleet.AuditDenial }) {
				t.Errorf("%s %v: status %d, but %+v", r.name, req, status, all)
			}
		}
	}

	// Each route denies an operator who was removed while connected.
	s := NewServer(Config{StateWriter: w.stateWriter, Notes: notes, Now: w.clock, Logger: discard()})
	gone := &fixture{cred: identity.Credential{Operator: "gone"}}
	for _, r := range routes {
		req := httptest.NewRequestWithContext(context.WithValue(t.Context(), callerKey{}, apicall.Caller{Operator: "gone"}), http.MethodPost, pathOf(r.name), nil)
		answer := httptest.NewRecorder()
		s.mux.ServeHTTP(answer, req)
		check(r.name, gone, answer.Code)
	}
}

// A new route fails this test until its success is in the trail.
func TestEverySuccessIsNoted(t *testing.T) {
	w, notes := notedTeams(t, func(cfg *Config) {
		cfg.TestSink = func(context.Context, string) ([]notifier.VoterTest, []string, error) {
			return []notifier.VoterTest{{Voter: nodeID(hushVoter)}}, nil, nil
		}
		cfg.Reach = func(context.Context, fleet.NodeID, string) (net.Conn, error) {
			near, far := net.Pipe()
			far.Close()
			return near, nil
		}
	})
	w.define(fleet.NotificationType, "alerts", []byte("{}"))
	w.stateWriter.set(func(c *fakeStateWriter) { c.blobs, c.state = map[fleet.Digest][]byte{}, []byte("state") })
	logged := map[string]bool{} // operations whose audit lines raftfsm derives from log entries
	for kind := range entry.Kind(255) {
		logged[kind.Operation()] = true
	}
	logged[ops.ApplyChange.Name] = true    // its parts are Define requests
	logged[ops.SilenceWarning.Name] = true // its handler commits the line itself
	delete(logged, "RotateGossipKey")      // its entry has no address
	probes := readProbes()
	probes["TestNotification"] = []object{{"Name": "alerts"}}
	for _, r := range routes {
		op, _ := ops.Lookup(r.name)
		var status int
		switch {
		case op.Class == ops.Read:
			continue
		case op.Class == ops.Signed:
			status, _ = w.postSigned(r.name, "{}")
		case len(probes[r.name]) == 0:
			t.Errorf("%s has no probe", r.name)
			continue
		default:
			status, _, _ = w.probe(r.name, probes[r.name][0])
		}
		if status != http.StatusOK && status != http.StatusSwitchingProtocols {
			t.Errorf("%s: status %d", r.name, status)
		}
		if logged[r.name] && op.Class == ops.Signed || strings.HasPrefix(r.name, entry.DefineOperation) {
			if all := notes.take(); len(all) > 0 {
				t.Errorf("%s is recorded twice: %+v", r.name, all)
			}
			continue
		}
		a := notes.one(t, r.name)
		if a.Outcome != fleet.OutcomeSuccess || a.Operator != w.cred.Operator || a.Address == "" ||
			a.Target == "" && op.Class != ops.Signed && r.name != "CreateBackup" {
			t.Errorf("%s: %+v", r.name, a)
		}
	}
}

func TestRefusedChangesAreNoted(t *testing.T) {
	w, notes := notedTeams(t)
	for _, c := range []struct {
		operation string
		err       *fleet.Error
		want      string
	}{
		{"SendCommand", fleet.CodeErrorf(fleet.Invalid, "InvalidParameters", "hunter2 is too short"), "Failed InvalidParameters"},
		{"SendCommand", fleet.Errorf(fleet.Conflict, "hunter2"), "Failed conflict"},
		{"SendCommand", fleet.Errorf(fleet.Unknown, "timeout"), ""},
		{"ChangeQuorum", fleet.Errorf(fleet.Unknown, "timeout"), "Unknown unknown outcome"},
	} {
		w.stateWriter.set(func(f *fakeStateWriter) {
			f.mutate = func(string, []byte, []byte) ([]byte, error) { return nil, c.err }
		})
		w.postSigned(c.operation, `{"DocumentName":"deploy","InstanceIds":["`+host(web1)+`"],"Parameters":{"password":["hunter2"]}}`)
		got := ""
		for _, a := range notes.take() {
			got += a.Outcome + " " + a.Detail["Error"]
			if a.Kind != fleet.AuditChange || a.Target != "deploy "+host(web1) || len(a.Hosts) != 1 || a.Hosts[0].Name != "web1" || strings.Contains(fmt.Sprint(a), "hunter2") {
				t.Errorf("%+v", a)
			}
		}
		if got != c.want {
			t.Errorf("%s, %v: got %q, want %q", c.operation, c.err.Kind, got, c.want)
		}
	}
}

func TestSecretReadsNameEverything(t *testing.T) {
	w, notes := notedTeams(t)
	var names, want []string
	for i := range fleet.MaxNames {
		name := fmt.Sprintf("/web/%s/%d", strings.Repeat("x", 500), i)
		w.define("Parameter", name, []byte("hunter2"))
		names, want = append(names, name), append(want, name+" (v1)")
	}
	if status, answer, _ := w.lease.probe("GetSecrets", object{"Names": names}); status != http.StatusOK {
		t.Fatal(answer)
	}
	var got []string
	for _, a := range notes.take() {
		var r fleet.AuditRecord
		testcheck.NoError(t, json.Unmarshal(entry.EncodeLine(&fleet.AuditRecord{Activity: a}), &r))
		if got = append(got, r.Target); r.Kind != fleet.AuditRead || r.Parent != w.web.cred.Operator || strings.Contains(fmt.Sprint(a), "hunter2") {
			t.Errorf("%+v", r)
		}
	}
	if len(got) < 2 || strings.Join(got, " ") != strings.Join(want, " ") {
		t.Errorf("%d lines do not list all names", len(got))
	}
	w.lease.probe("GetSecrets", object{"Names": append(names[:1], "/hush-path/hush-name")})
	if a := notes.one(t, "a denied read"); a.Outcome != fleet.OutcomeDenied || a.Target != "/hush-path/hush-name" {
		t.Errorf("%+v", a)
	}
}

func TestReadIsNotedBeforeItsAnswer(t *testing.T) {
	var notes *noteList
	w, notes := notedTeams(t, func(cfg *Config) {
		cfg.Recording = func(_ context.Context, _ fleet.CommandID, to io.Writer) error {
			_, err := to.Write([]byte("start"))
			notes.one(t, "the first byte")
			return err
		}
	})
	if status, answer, _ := w.probe("ReplaySession", object{"CommandId": uuid(hushSession)}); status != http.StatusOK || len(notes.take()) > 0 {
		t.Errorf("%d %s", status, answer)
	}
}

func TestMissingRecordingHidesVoters(t *testing.T) {
	w := newTeams(t, func(cfg *Config) {
		cfg.Recording = func(context.Context, fleet.CommandID, io.Writer) error {
			return fleet.Errorf(fleet.NotFound, "unavailable").WithHint("hush-voter")
		}
	})
	if _, answer, _ := w.web.probe("ReplaySession", object{"CommandId": uuid(webSession)}); !strings.Contains(answer, "unavailable") || strings.Contains(answer, "hush") {
		t.Error(answer)
	}
}

func TestDenialInStreamIsNoted(t *testing.T) {
	w, notes := notedTeams(t)
	conn := w.web.dial()
	w.web.greet(conn, w.web.proof(conn, nil))
	req, err := http.NewRequest(http.MethodPost, "http://fleet"+pathOf("WatchCommand"), strings.NewReader(`{"CommandId":"`+uuid(mixedRunning)+`"}`))
	testcheck.NoError(t, err)
	testcheck.NoError(t, req.Write(conn))
	answer, err := http.ReadResponse(bufio.NewReader(conn), req)
	testcheck.NoError(t, err)
	w.write(func(txn *state.Txn) { txn.PutNode(newNode(web1, "web1", dbLabels)) })
	if rest, _ := io.ReadAll(answer.Body); !strings.Contains(string(rest), client.EventError) {
		t.Fatalf("%s", rest)
	}
	if a := notes.one(t, "the stream"); a.Outcome != fleet.OutcomeDenied || a.Target != uuid(mixedRunning) {
		t.Errorf("%+v", a)
	}
}

func TestRejectedConnectionsAreNoted(t *testing.T) {
	w, notes := notedTeams(t)
	as := func(name fleet.OperatorName, key identity.PrivateKey) *fixture {
		return &fixture{t: t, addr: w.addr, now: epoch, cred: identity.Credential{Fleet: w.cred.Fleet, Operator: name, Key: key}}
	}
	expired, removed, stranger := as("expired", newKey(t)), as("removed", newKey(t)), as(w.cred.Operator, newKey(t))
	w.write(func(txn *state.Txn) {
		txn.PutOperator(&fleet.Operator{Name: "expired", Keys: []fleet.PublicKey{expired.cred.Key.Public()}, Until: epoch.Add(-time.Hour).UnixNano()})
		txn.RevokeOperator(&state.FormerOperator{Operator: fleet.Operator{Name: "removed", Keys: []fleet.PublicKey{removed.cred.Key.Public()}}, Ended: 1, Index: 1})
		lease := *w.store.Lease(w.lease.key().ID())
		lease.Revoked = 1
		txn.PutLease(&lease)
	})
	for name, c := range map[string]struct {
		who              *fixture
		change           func(*identity.Proof)
		operator, parent fleet.OperatorName
	}{
		"expired":            {expired, nil, "expired", ""},
		"removed":            {removed, nil, "removed", ""},
		"revoked lease":      {w.lease, nil, w.lease.cred.Operator, w.web.cred.Operator},
		"unknown key":        {stranger, nil, "", ""},
		"another's key ID":   {stranger, func(p *identity.Proof) { p.Key = w.cred.Key.Public().ID() }, "", ""},
		"another connection": {w.fixture, func(p *identity.Proof) { p.Body = fleet.Sum(nil) }, "", ""},
	} {
		conn := c.who.dial()
		if c.who.greet(conn, c.who.proof(conn, c.change)).OK {
			t.Fatalf("%s was accepted", name)
		}
		if a := notes.one(t, name); a.Kind != fleet.AuditDenial || a.Operator != c.operator || a.Parent != c.parent || a.Address == "" ||
			a.Detail["ClaimedOperator"] != string(c.who.cred.Operator) {
			t.Errorf("%s: %+v", name, a)
		}
	}
}
