package cli

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"testing"
	"time"

	"fleet/node/cli/cmdenv"
	"fleet/node/feature/events"
	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
)

// An approver without other permissions is notified of requests, and can answer on a terminal.
func TestApproversAreNotified(t *testing.T) {
	w, _ := startFleet(t, 1, 1)
	received := make(chan fleet.Event, 100)
	server := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		var e fleet.Event
		if json.NewDecoder(r.Body).Decode(&e) == nil {
			received <- e
		}
	}))
	defer server.Close()
	expect := func(detailType, summary string) fleet.Event {
		t.Helper()
		select {
		case e := <-received:
			if e.DetailType != detailType || e.Summary() != summary {
				t.Fatalf("got %s %q, want %s %q", e.DetailType, e.Summary(), detailType, summary)
			}
			return e
		case <-time.After(scriptDeadline):
			t.Fatalf("no event %q", summary)
			return fleet.Event{}
		}
	}
	dir := t.TempDir()
	key := func(name string) string { return filepath.Join(dir, name) }
	start := func(args ...string) (short string) {
		t.Helper()
		id, _ := w.succeeds(t, append(args, "--detach", "-o", "name")...)
		return id[:8]
	}
	w.succeeds(t, "role", "put", "secrets", "--may", "GetSecrets", "--path", "/db", "--approver", "role:lead")
	w.succeeds(t, "role", "put", "lead", "--may", "Read", "--path", "/lead")
	w.succeeds(t, "role", "put", "other", "--may", "Read", "--path", "/other")
	for name, role := range map[string]string{"ann": "secrets", "bob": "lead", "eve": "other"} {
		w.succeeds(t, "operator", "add", name, "--role", role, "--new", key(name))
	}
	w.succeeds(t, "notify", "put", "leads", "--on", "approval", "--webhook", server.URL)

	id := start("access", "request", "secrets", "--until", "1h", "--reason", "restore", "--new", key("lease"), "--credential", key("ann"))
	summary := `Approval needed: ann requests a lease with role secrets, for 1h: "restore"; 1 of role:lead must approve; see: fleet approve ` + id
	e := expect(events.TypeApproval, summary)
	if got := fmt.Sprintln(e.Detail["requester"], e.Detail["message"], e.Detail["approvers"], e.Detail["command"]); got != "ann restore [role:lead] fleet approve "+id+"\n" {
		t.Errorf("the event has %s", got)
	}
	w.check(t, 0, `Approval needed`, ``, "event", "ls", "--on", "approval", "--credential", key("bob"))
	w.check(t, 0, `^$`, ``, "event", "ls", "--on", "approval", "-o", "name", "--credential", key("eve"))
	w.check(t, 1, `^$`, `not found`, "approve", id, "--show", "--credential", key("eve"))

	// The request under review is shown on the terminal even if stdout is redirected.
	w.InTTY = true
	w.stdin.WriteString("n\n")
	w.check(t, 1, `^$`, `(?s)role secrets.*/db.*Approve request `+id+` by ann\? \[y/N\] error: aborted`, "approve", id, "--credential", key("bob"))
	w.check(t, cmdenv.ExitNotAllowed, `^$`, `you cannot answer request`, "approve", id, "--credential", key("ann"))
	w.stdin.WriteString("y\n")
	w.check(t, 0, `^$`, `it has all its approvals`, "approve", id, "--credential", key("bob"))
	expect(events.TypeAccess, "The request of ann for role secrets was granted; see: fleet approve "+id+" --show")
	w.InTTY = false

	testcheck.NoError(t, os.WriteFile(key("ask.yaml"), []byte(`schemaVersion: '0.3'
mainSteps:
  - {name: ask, action: 'aws:approve', inputs: {Approvers: [bob], Message: Go on}}
`), 0o600))
	w.succeeds(t, "runbook", "put", key("ask.yaml"))
	id = start("runbook", "run", "ask")
	expect(events.TypeApproval, `Approval needed: dev requests runbook ask: "Go on"; 1 of bob must approve; see: fleet approve `+id)
	w.check(t, 0, `dev requests runbook ask`, ``, "event", "ls", "--on", "approval", "--credential", key("bob"))
	w.check(t, 0, id+` +dev +runbook ask, step ask +0 of 1 `, ``, "approve", "--credential", key("bob"))
	w.succeeds(t, "notify", "put", "leads", "--on", "failure", "--webhook", server.URL)
	w.check(t, 0, `runbook ask, version 1\n  \| schemaVersion`, ``, "approve", id, "--show", "--credential", key("bob"))
	w.succeeds(t, "deny", id, "--credential", key("bob"))
	select {
	case e := <-received:
		if e.DetailType != events.TypeRunbook || e.Text("Status") != "Failed" || e.Text("Definition") != "ask" {
			t.Errorf("got %+v", e)
		}
	case <-time.After(scriptDeadline):
		t.Error("the failed run was not reported")
	}
}
