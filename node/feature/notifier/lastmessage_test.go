package notifier

import (
	"strings"
	"testing"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// The sinks in this file are simulated, so nothing connects to their URLs.

// removeOwner removes the owner of all notifications, and adds an event that they may not read.
func (w *world) removeOwner() {
	w.change(func(txn *state.Txn) { txn.RevokeOperator(&state.FormerOperator{Operator: *txn.Operator("admin")}) })
	w.parameters(1, 1)
}

// wantLastMessage checks that a sink has accepted a last message and nothing else, and returns it.
func (w *world) wantLastMessage(name string) attempt {
	w.t.Helper()
	got := w.accepted(name)
	if len(got) != 1 || len(got[0].Events) != 1 || !strings.Contains(got[0].Events[0].Summary(), "has stopped") {
		w.t.Fatalf("%s got %+v, want only a last message", name, got)
	}
	return got[0]
}

func secretChat() fleet.Notification {
	return fleet.Notification{On: []string{"parameter"}, Slack: &fleet.SlackSink{URL: "{{ssm-secure:/url}}"}}
}

// The owner is removed. Each sort of sink gets one last message, however often the leader changes. A
// heartbeat gets none, because its monitor would take that for a sign of life.
func TestEverySinkGetsOneLastMessage(t *testing.T) {
	all := map[string]fleet.Notification{
		"webhook": webhook("parameter"),
		"slack":   secretChat(),
		"teams":   {Teams: &fleet.TeamsSink{URL: "https://chat.example/a"}},
		"mail":    {Mail: &fleet.MailSink{Server: "smtp://mail.example", From: "fleet@example.org", To: []string{"ops@example.org"}}},
		"syslog":  {Syslog: &fleet.SyslogSink{Server: "tls://logs.example"}},
		"s3":      {S3: &fleet.S3Sink{Location: "s3://logs", AccessKey: "AKID", SecretKey: "{{ssm-secure:/url}}"}},
	}
	inWorld(t, func(w *world) {
		w.change(func(txn *state.Txn) { txn.SetFeatures(entry.MaxLevel, 1) })
		w.secret("/url", "https://chat.example/a")
		for name, n := range all {
			w.put(name, n)
		}
		w.put("alive", webhook("heartbeat"))
		time.Sleep(time.Second)
		heartbeats := len(w.tried("alive"))

		w.removeOwner()
		for range 3 {
			time.Sleep(time.Hour)
			w.resign()
			w.lead()
		}

		for name := range all {
			if got, want := w.wantLastMessage(name).config.Confined, name != "mail"; got != want {
				w.t.Errorf("%s is barred from the voter's own services: %t, want %t", name, got, want)
			}
		}
		if got := len(w.tried("alive")); got != heartbeats {
			w.t.Errorf("the heartbeat has %d requests, want still %d", got, heartbeats)
		}
	})
}

// A notification stops for other reasons than a removed owner, or while its sink or the leader is down.
func TestLastMessageForEachWayToStop(t *testing.T) {
	for name, stop := range map[string]func(w *world){
		"the owner expires": func(w *world) {
			until := time.Now().Add(time.Minute).UnixNano()
			w.change(func(txn *state.Txn) {
				txn.PutOperator(&fleet.Operator{Name: "admin", May: []string{"*"}, Until: until})
			})
		},
		"the secret is no longer one": func(w *world) { w.define("Parameter", "/url", []byte("plain"), nil) },
		"a new leader finds it stopped": func(w *world) {
			w.resign()
			w.removeOwner()
			w.lead()
		},
		"the sink is down at first": func(w *world) {
			w.answers(func(attempt) error { return errDown })
			w.removeOwner()
			time.Sleep(time.Hour)
			w.answers(nil)
		},
		"the secret is replaced after the owner is removed": func(w *world) {
			w.answers(func(attempt) error { return errDown })
			w.removeOwner()
			time.Sleep(time.Minute)
			w.secret("/url", "https://chat.example/new")
			w.answers(nil)
		},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(w *world) {
				w.secret("/url", "https://chat.example/old")
				w.put("chat", secretChat())
				time.Sleep(time.Minute)

				stop(w)
				time.Sleep(2 * time.Hour)

				if got, want := w.wantLastMessage("chat").config.Slack.URL, "https://chat.example/old"; got != want {
					w.t.Errorf("the last message went to %s, want %s", got, want)
				}
			})
		})
	}
}

// A new leader knows only the value that a secret got after the owner was removed. It sends nothing.
func TestLastMessageWithholdsANewSecret(t *testing.T) {
	inWorld(t, func(w *world) {
		w.secret("/url", "https://chat.example/old")
		w.put("chat", secretChat())
		time.Sleep(time.Minute)

		w.resign()
		w.removeOwner()
		w.secret("/url", "https://chat.example/new")
		w.lead()
		time.Sleep(time.Hour)

		if got := w.tried("chat"); len(got) > 0 {
			w.t.Errorf("a request went to %s, want none", got[0].config.Slack.URL)
		}
	})
}

// A removed owner may control the sink. It gets a token with the last message only if it has that token already.
func TestLastMessageRevealsNoCredential(t *testing.T) {
	for name, test := range map[string]struct {
		before func(w *world)
		want   int // last messages
	}{
		"never sent":     {func(*world) {}, 0},
		"after an event": {func(w *world) { w.parameters(0, 0) }, 1},
		"after a test":   {func(w *world) { testcheck.NoError(w.t, w.test("hook")) }, 1},
		"rotated since the event and the test": {func(w *world) {
			w.parameters(0, 0)
			testcheck.NoError(w.t, w.test("hook"))
			time.Sleep(time.Minute)
			w.secret("/token", "new")
			w.add(fleet.Activity{Kind: fleet.AuditRead}, true) // the worker notices the new value
		}, 0},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(w *world) {
				n := webhook("parameter")
				n.Webhook.Authorization = "{{ssm-secure:/token}}"
				w.secret("/token", "old")
				w.put("hook", n)
				test.before(w)
				time.Sleep(time.Minute)
				earlier := len(w.tried("hook"))

				w.removeOwner()
				time.Sleep(time.Hour)

				if got := len(w.tried("hook")) - earlier; got != test.want {
					w.t.Errorf("got %d requests after the removal, want %d", got, test.want)
				}
			})
		})
	}
}

// A secret holds a URL that the owner may not reach. That shows before the first event is lost.
func TestUnreachableSecretURLFailsAtOnce(t *testing.T) {
	inWorld(t, func(w *world) {
		w.change(func(txn *state.Txn) {
			txn.PutOperator(&fleet.Operator{Name: "admin", May: []string{"Read", "GetSecrets"}})
		})
		w.secret("/url", "http://localhost:8065/hooks/a")

		w.put("chat", secretChat())
		time.Sleep(2 * time.Minute)

		if got := w.store.Delivery("chat").Error; !strings.Contains(got, "a voter's own") {
			w.t.Errorf("got the error %q, want one about the voter's own address", got)
		}
	})
}
