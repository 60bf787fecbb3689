package cli

import (
	"encoding/json"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"fleet/node/cli/cmdenv"
	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
)

// TestNotify follows a webhook through results, an outage and its recovery.
func TestNotify(t *testing.T) {
	testcheck.Long(t)
	w, _ := startFleet(t, 2, 1)
	var down atomic.Bool
	received := make(chan fleet.Event, 100)
	server := httptest.NewServer(http.HandlerFunc(func(rw http.ResponseWriter, r *http.Request) {
		var e fleet.Event
		if body, _ := io.ReadAll(r.Body); down.Load() || json.Unmarshal(body, &e) != nil {
			rw.Header().Set("Retry-After", "300") // long enough to count as failing at once
			rw.WriteHeader(http.StatusServiceUnavailable)
			return
		}
		received <- e
	}))
	defer server.Close()
	expect := func(key, value string) {
		t.Helper()
		select {
		case e := <-received:
			if e.Text(key) != value {
				t.Fatalf("got %+v, want %s %s", e, key, value)
			}
		case <-time.After(scriptDeadline):
			t.Fatalf("no event with %s %s", key, value)
		}
	}
	until := func(pattern string, args ...string) {
		t.Helper()
		for end := time.Now().Add(scriptDeadline); ; time.Sleep(50 * time.Millisecond) {
			if out, _ := w.succeeds(t, args...); regexp.MustCompile(pattern).MatchString(out) {
				return
			} else if time.Now().After(end) {
				t.Fatalf("got %s\nwant %s", out, pattern)
			}
		}
	}

	w.check(t, 0, ``, `did you mean "host-names"`, "notify", "put", "hook", "--replace", "--pattern", `{"detail":{"hostname":["a"]}}`, "--webhook", server.URL)
	w.succeeds(t, "notify", "put", "hook", "--replace", "--webhook", server.URL)
	w.check(t, 0, `^node01 sent test event \S+ to hook\n$`, `^$`, "notify", "test", "hook")
	expect("notification", "hook")
	w.succeeds(t, "notify", "put", "teams", "--teams", server.URL)
	w.check(t, 0, `sent test event`, `^note: Teams accepts a request before its workflow runs`, "notify", "test", "teams")
	<-received

	w.check(t, 1, `^$`, `(?s)cannot notify hok.*did you mean hook`, "run", "--all", "--notify", "hok", "--", "true")
	w.check(t, cmdenv.ExitUsage, `^$`, `--notify: invalid name`, "run", "--all", "--notify", ",", "--", "true")
	w.check(t, cmdenv.ExitUsage, `^$`, `at most 5`, "run", "--all", "--notify", "a,b,c,d,e,f", "--", "true")
	w.succeeds(t, "run", "--all", "--", "true") // this command must not trigger a notification
	id, _ := w.succeeds(t, "run", "--all", "--notify", "hook", "--notify", "hook", "--detach", "--", "true")
	expect("command-id", strings.TrimSpace(id))
	w.check(t, 0, ``, `like the original command, this one notifies hook`, "command", "rerun", "last")
	expect("command-id", w.newest(t))
	w.succeeds(t, "run", "--all", "--notify", "hook", "--canary", "1", "--yes", "--", "true")
	expect("status", "Success")
	expect("command-id", w.newest(t))
	until(`hook +ok +4 `, "notify", "ls")

	down.Store(true)
	w.succeeds(t, "run", "--all", "--notify", "hook", "--", "true")
	until(`hook +failing since \d`, "notify", "ls")
	w.check(t, 0, ``, `notification hook: .*503`, "notify", "ls")
	w.check(t, 0, ``, `notification hook is failing`, "run", "--all", "--notify", "hook", "--dry-run", "--", "true")
	w.check(t, 1, `^$`, `503`, "notify", "test", "hook")
	down.Store(false)
	w.check(t, 0, `"EventId"`, ``, "notify", "test", "hook", "-o", "json")
	expect("notification", "hook")
	expect("command-id", w.newest(t))
	until(`(?s)status +ok.*recovered .*503`, "notify", "show", "hook")

	w.succeeds(t, "notify", "put", "hook", "--replace", "--on", "failure", "--webhook", server.URL)
	w.check(t, 2, ``, ``, "run", "node01", "--", "false")
	expect("command-id", w.newest(t))

	w.stdin.WriteString("value")
	w.succeeds(t, "param", "put", "/key", "--secret")
	w.succeeds(t, "notify", "put", "hook", "--replace", "--webhook", server.URL, "--signing-key", "/key")
	w.check(t, 0, ``, `this change stops notification hook`, "param", "rm", "/key", "--force")
	w.check(t, 0, `hook +blocked `, `notification hook: .*/key`, "notify", "ls")

	w.succeeds(t, "notify", "rm", "hook")
	w.check(t, 0, ``, `notification hook was deleted`, "command", "rerun", strings.TrimSpace(id))
}

// A narrow owner may not name a sink on loopback. This pair can be stored, but nothing is dialed or
// resolved for it, because such a numeric host is rejected before the proxy is asked.
const (
	unreachableURL = "http://127.1/unused"
	unusedProxy    = "http://proxy.invalid"
)

// TestNotifyTestsEveryVoter has a sink that accepts only some of three voters' test events, then all.
// Finally, a voter is offline, so its result is unknown.
func TestNotifyTestsEveryVoter(t *testing.T) {
	testcheck.Long(t)
	w, f := startFleet(t, 3, 3)
	var accept atomic.Int32 // the number of requests that will still succeed
	var ids sync.Map
	server := httptest.NewServer(http.HandlerFunc(func(rw http.ResponseWriter, r *http.Request) {
		if _, repeated := ids.LoadOrStore(r.Header.Get("Webhook-Id"), true); repeated || accept.Add(-1) < 0 {
			rw.WriteHeader(http.StatusForbidden)
		}
	}))
	defer server.Close()
	w.succeeds(t, "notify", "put", "hook", "--replace", "--pattern", `{"detail": {"failure": ["true"]}}`, "--webhook", server.URL)

	accept.Store(1)
	w.check(t, 1, `^$`, `(?s)node0\d, node0\d: could not send to hook: .*403.*only node0\d sent the event`, "notify", "test", "hook")

	accept.Store(3)
	w.check(t, 0, `^node0\d sent test event \S+ to hook\n$`, `(?s)also accepted a test event from node0\d, node0\d\n.*never matches the string "true"`,
		"notify", "test", "hook")

	follower := f.Nodes()[2]
	if follower == f.Leader() {
		follower = f.Nodes()[1]
	}
	testcheck.NoError(t, follower.Stop(t.Context()))
	accept.Store(3)
	w.check(t, 1, `^$`, `error: node0\d: offline or not ready, so it is unknown whether it can send to hook`, "notify", "test", "hook")
}

// TestNotificationsInFolders needs a fleet of its own, because it prunes.
func TestNotificationsInFolders(t *testing.T) {
	w, _ := startFleet(t, 1, 1)
	server := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	defer server.Close()
	root := t.TempDir()
	infra, all, bobs, key := filepath.Join(root, "infra"), filepath.Join(root, "all"), filepath.Join(root, "bobs"), filepath.Join(root, "bob.key")
	write := func(name, text string) {
		t.Helper()
		os.MkdirAll(infra, 0o700)
		if err := os.WriteFile(filepath.Join(infra, name), []byte("kind: notification\n"+strings.ReplaceAll(text, "SERVER", server.URL)), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	w.succeeds(t, "operator", "add", "robot", "--service", "--may", "Read", "--may", "DefineNotification") // for a sink on the voter
	write("oncall.yaml", "# a comment\non: failure, host\nwebhook: SERVER\n")
	write("owned.yaml", "Owner: robot\nPattern:\n  source: [none]\nTeams: SERVER\n")
	w.check(t, 0, `(?s)\+ notification +oncall  version 1.*\+ notification +owned`, `oncall: requests are not signed`, "apply", infra)
	w.check(t, 0, `^$`, ``, "diff", infra)
	w.check(t, 0, `^$`, ``, "export", infra)
	w.check(t, 0, `unchanged`, ``, "notify", "put", "oncall", "--on", "failure,host", "--webhook", server.URL)

	w.check(t, 0, `notifications.owned.yaml`, ``, "export", all)
	w.check(t, 0, `^$`, ``, "diff", all, "--prune")
	w.check(t, 0, `owner +robot`, ``, "notify", "show", "owned")

	w.succeeds(t, "operator", "add", "bob", "--may", "Read", "--may", "DefineParameter", "--new", key)
	w.succeeds(t, "param", "put", "/a", "b")
	w.check(t, 0, `^[^\n]*parameters[^\n]*\n$`, `only with the permission DefineNotification`, "export", bobs, "--credential", key)
	w.check(t, 0, `^$`, ``, "apply", bobs, "--prune", "--credential", key)
	w.check(t, 0, `^$`, ``, "apply", all, "--prune", "--credential", key)

	write("oncall.yaml", "On: failure\nWebhook: {URL: 'SERVER', SigningKey: /missing}\n")
	w.check(t, 1, `^$`, `oncall.yaml: Webhook.SigningKey: there is no such parameter`, "apply", infra)
	write("oncall.yaml", "On: failure\nWebhook: SERVER\n")
	w.check(t, 1, `(?s)~ notification +oncall.*\n *- *- host`, ``, "diff", infra)
	os.Remove(filepath.Join(infra, "owned.yaml"))
	w.check(t, 0, `(?s)~ notification +oncall  version 1 -> 2.*- notification +owned`, ``, "apply", infra, "--prune")

	w.succeeds(t, "role", "put", "hosts", "--may", "SendCommand", "--label", "role=web")
	w.succeeds(t, "operator", "add", "team", "--service", "--role", "hosts")
	w.check(t, 0, ``, `\nnote: the preset audit sends nothing: the owner team needs Read without limits\nnote: the preset parameter .*\nnote: http`,
		"notify", "put", "oncall", "--on", "audit,host,command,parameter", "--webhook", unreachableURL, "--proxy", unusedProxy, "--owner", "team")
	w.check(t, 0, `version`, `WARNING  this change removes or replaces .*: the preset host.*\nnote: http`,
		"notify", "put", "oncall", "--replace", "--on", "audit", "--webhook", server.URL, "--owner", "robot")

	backup := filepath.Join(root, "backup")
	recipient, _ := w.succeeds(t, "backup", "keygen", backup+".key")
	w.succeeds(t, "backup", "create", backup, "--recipient", strings.TrimSpace(recipient))
	w.check(t, 0, `, 1 notification\n`, ``, "backup", "inspect", backup, "--identity", backup+".key")
}
