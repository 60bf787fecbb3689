package notifier

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"fleet/node/feature/sinks"
	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/spec/warning"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

var errDown = errors.New("connection refused")

func TestDeadSinkDelaysNoOther(t *testing.T) {
	testcheck.Long(t)
	inWorld(t, func(w *world) {
		w.parameters(-5, 0) // before the notifications exist
		w.answers(func(a attempt) error {
			if a.config.Name == "dead" {
				return errDown
			}
			return nil
		})
		w.put("dead", webhook("parameter"))
		w.put("live", webhook("parameter"))
		w.parameters(1, 2500)
		time.Sleep(5 * time.Second)
		w.wantDelivered("live", names(1, 2500))

		time.Sleep(time.Hour)
		tried := w.tried("dead")
		if gap := tried[len(tried)-1].at.Sub(tried[len(tried)-2].at); len(tried) > 35 || gap < 3*time.Minute || gap > maxBackoff+time.Second {
			t.Errorf("%d attempts in an hour, the last two %s apart", len(tried), gap)
		}
		if d := w.store.Delivery("dead"); d.Error != errDown.Error() || !slices.Equal(w.warnings(), []string{warning.NotificationFailing.Code}) {
			t.Errorf("delivery %+v, warnings %v", d, w.warnings())
		}

		w.answers(nil)
		time.Sleep(maxBackoff + 10*time.Second)
		w.wantDelivered("dead", names(1, 2500))
		d := w.store.Delivery("dead")
		if d.Sent != 2500 || d.Error != "" || len(d.Failures) != 1 || d.Failures[0].Dropped || d.Failures[0].Attempts != len(tried) || w.warnings() != nil {
			t.Errorf("delivery %+v, warnings %v", d, w.warnings())
		}
	})
}

func TestNewLeaderContinues(t *testing.T) {
	inWorld(t, func(w *world) {
		random := rand.New(rand.NewPCG(1, 2))
		w.answers(func(attempt) error { return []error{nil, errDown}[random.IntN(2)] })
		w.put("hook", webhook("parameter"))
		w.parameters(1, 1000)
		for range 10 {
			time.Sleep(3300 * time.Millisecond)
			w.resign()
			w.lead()
		}
		time.Sleep(time.Hour)
		ids, repeats := map[string]string{}, 0
		var order []string
		for _, a := range w.accepted("hook") {
			e := a.Events[0]
			switch id, seen := ids[e.Text("name")]; {
			case !seen:
				ids[e.Text("name")], order = e.ID, append(order, e.Text("name"))
			case id != e.ID:
				t.Errorf("%s has the IDs %s and %s", e.Text("name"), id, e.ID)
			default:
				repeats++
			}
		}
		if !slices.Equal(order, names(1, 1000)) || repeats == 0 || repeats > 300 {
			t.Errorf("%d events, %d repeats", len(order), repeats)
		}
	})
}

func TestManyLostHostsMakeOneMessage(t *testing.T) {
	inWorld(t, func(w *world) {
		w.put("chat", fleet.Notification{On: []string{"failure"}, Slack: &fleet.SlackSink{URL: "https://chat.example/a"}})
		lose := func(first, count int) {
			for i := first; i < first+count; i++ {
				host := fleet.AuditHost{ID: fleet.NodeID(fmt.Sprintf("mi-%017x", i)), Name: fmt.Sprint("web", i)}
				w.add(fleet.Activity{Kind: fleet.AuditEvent, Action: fleet.ActionHostLost, Hosts: []fleet.AuditHost{host}}, true)
				time.Sleep(15 * time.Second / time.Duration(count))
			}
			time.Sleep(time.Minute)
		}
		lose(0, 500)
		if got := w.accepted("chat"); len(got) != 1 || len(got[0].Events) != 500 {
			t.Fatalf("%d messages", len(got))
		}
		lose(500, 2500)
		if got := w.accepted("chat"); len(got) != 2 || len(got[1].Events) != sinks.MaxBatch || got[1].Omitted != 1500 || got[1].OmittedFailures != 1500 {
			t.Fatalf("%d messages, %d events omitted", len(got), got[len(got)-1].Omitted)
		}
	})
}

func TestSteadyEventsDoNotHoldBackDigests(t *testing.T) {
	inWorld(t, func(w *world) {
		w.put("chat", fleet.Notification{On: []string{"parameter"}, Slack: &fleet.SlackSink{URL: "https://chat.example/a"}})
		for i := 1; i <= 600; i++ {
			w.parameters(i, i)
			time.Sleep(time.Second)
		}
		time.Sleep(time.Minute)
		w.wantDelivered("chat", names(1, 600))
		if n := len(w.accepted("chat")); n < 15 || n > 21 {
			t.Errorf("%d messages in ten minutes", n)
		}
	})
}

func TestRejectedMessageIsDroppedVisibly(t *testing.T) {
	inWorld(t, func(w *world) {
		w.answers(func(a attempt) error {
			if name := a.Events[0].Text("name"); name == "/p2" || name == "/p3" {
				return &sinks.Error{Err: errors.New("400 Bad\nRequest" + strings.Repeat("é", 400)), Rejected: true}
			}
			return nil
		})
		w.put("hook", webhook("parameter"))
		w.parameters(1, 4)
		time.Sleep(rejectionWait)
		w.wantDelivered("hook", []string{"/p1"})
		time.Sleep(maxBackoff + time.Minute)
		w.wantDelivered("hook", []string{"/p1", "/p4"})
		f := w.store.Delivery("hook").Failures
		if len(f) != 1 || !f[0].Dropped || f[0].First != 2 || f[0].Last != 3 || !strings.HasPrefix(f[0].Error, "400 Bad Request") {
			t.Errorf("failures %+v", f)
		}
		if !slices.Equal(w.warnings(), []string{warning.NotificationDropped.Code}) {
			t.Errorf("warnings %v", w.warnings())
		}
		if time.Sleep(warnDropped); w.warnings() != nil {
			t.Errorf("a day later: %v", w.warnings())
		}
	})
}

func TestRetryAfter(t *testing.T) {
	inWorld(t, func(w *world) {
		w.answers(func(attempt) error { return &sinks.Error{Err: errDown, RetryAfter: time.Minute} })
		w.put("hook", webhook("parameter"))
		w.parameters(1, 1)
		time.Sleep(90 * time.Second)
		if n := len(w.tried("hook")); n != 2 {
			t.Errorf("%d attempts", n)
		}
	})
}

func TestCorrectionEndsTheBackoff(t *testing.T) {
	for name, correct := range map[string]func(w *world, n fleet.Notification){
		"secret": func(w *world, _ fleet.Notification) { w.secret("/key", "right\n") },
		"edit": func(w *world, n fleet.Notification) {
			w.secret("/other", "right")
			n.Webhook.SigningKey = "{{ssm-secure:/other}}"
			w.put("hook", n)
		},
		"test": func(w *world, _ fleet.Notification) {
			w.answers(nil)
			testcheck.NoError(w.t, w.test("hook"))
		},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(w *world) {
				w.answers(func(a attempt) error {
					if a.config.Webhook.SigningKey != "right" {
						return errors.New("401 Unauthorized")
					}
					return nil
				})
				n := webhook("parameter")
				n.Webhook.SigningKey = "{{ssm-secure:/key}}"
				w.secret("/key", "wrong")
				w.put("hook", n)
				w.parameters(1, 3)
				time.Sleep(time.Hour)
				correct(w, n)
				time.Sleep(2 * time.Second)
				if d := w.store.Delivery("hook"); d.Sent != 3 || d.Error != "" {
					t.Errorf("delivery %+v", d)
				}
			})
		})
	}
}

func TestOwnerNeedsThePermissions(t *testing.T) {
	inWorld(t, func(w *world) {
		may := func(operations ...string) {
			w.change(func(txn *state.Txn) { txn.PutOperator(&fleet.Operator{Name: "admin", May: operations}) })
		}
		n := webhook("parameter")
		n.Webhook.Authorization = "{{ssm-secure:/token}}"
		w.secret("/token", "Bearer 1")
		w.put("hook", n)
		may("Read")
		w.parameters(1, 2)
		time.Sleep(time.Hour)
		if len(w.tried("hook")) != 0 || !strings.Contains(w.store.Delivery("hook").Error, "requires GetSecrets") {
			t.Fatalf("without GetSecrets: %d attempts, %+v", len(w.tried("hook")), w.store.Delivery("hook"))
		}
		may("GetSecrets")
		time.Sleep(maxBackoff + time.Second)
		w.wantDelivered("hook", names(1, 2))
		if !w.tried("hook")[0].config.Confined {
			t.Error("an owner without access to voters may connect to their loopback")
		}
	})
}

func TestMissingLines(t *testing.T) {
	inWorld(t, func(w *world) {
		w.put("hook", webhook("parameter"))
		w.parameters(1, 1)
		restore := w.add(parameterChange(2), false)
		w.parameters(3, 3)
		time.Sleep(time.Minute)
		w.wantDelivered("hook", names(1, 1))
		restore()
		time.Sleep(2 * time.Minute)
		w.wantDelivered("hook", names(1, 3))

		w.add(parameterChange(4), false)
		w.parameters(5, 5)
		time.Sleep(gapWait + 2*maxBackoff)
		w.wantDelivered("hook", append(names(1, 3), "/p5"))
		if f := w.store.Delivery("hook").Failures; len(f) != 2 || f[0].Dropped || !f[1].Dropped || f[1].First != 4 || f[1].Last != 4 {
			t.Errorf("failures %+v", f)
		}
	})
}

// A file can be unreadable for a moment, for example while the agent has no free descriptors.
func TestOnlyVoterRetriesMissingLines(t *testing.T) {
	inWorld(t, func(w *world) {
		w.others = nil
		w.put("hook", webhook("parameter"))
		restore := w.add(parameterChange(1), false)
		time.Sleep(time.Second)
		restore()
		w.add(parameterChange(2), false)
		w.parameters(3, 3)
		time.Sleep(time.Minute)
		w.wantDelivered("hook", []string{"/p1", "/p3"})
	})
}

// The caller's roles may hide the leader's name.
func TestFailedTestNamesNoHost(t *testing.T) {
	inWorld(t, func(w *world) {
		w.change(func(txn *state.Txn) { txn.PutNode(&fleet.Node{ID: w.ID(), Name: "hidden1"}) })
		w.answers(func(attempt) error { return errDown })
		w.put("hook", webhook())
		if err := w.test("hook"); err == nil || strings.Contains(err.Error(), "hidden1") {
			t.Errorf("got %v", err)
		}
	})
}

func TestUnmatchedLinesCostFewEntries(t *testing.T) {
	inWorld(t, func(w *world) {
		w.put("hook", webhook("failure"))
		for i := range 100 {
			w.parameters(i, i)
			time.Sleep(10 * time.Second)
		}
		time.Sleep(24 * time.Hour)
		if len(w.tried("hook")) != 0 || w.commits != 1 {
			t.Errorf("%d attempts, %d log entries", len(w.tried("hook")), w.commits)
		}
		// A wider filter applies from now on, also for the next leader.
		w.parameters(100, 100)
		time.Sleep(time.Second)
		w.parameters(101, 101)
		time.Sleep(time.Second)
		w.put("hook", webhook("parameter"))
		w.parameters(102, 102)
		time.Sleep(3 * time.Second)
		w.resign()
		w.lead()
		time.Sleep(3 * time.Second)
		w.wantDelivered("hook", names(102, 102))
	})
}

func TestCommandThatNamesABucket(t *testing.T) {
	inWorld(t, func(w *world) {
		w.secret("/key", "secret")
		w.put("bucket", fleet.Notification{S3: &fleet.S3Sink{Location: "s3://logs/fleet", AccessKey: "AKID", SecretKey: "{{ssm-secure:/key}}"}})
		hosts := []fleet.AuditHost{{ID: "mi-a"}, {ID: "mi-b"}, {ID: "mi-c"}}
		w.answers(func(a attempt) error {
			if a.upload == "named/mi-b" {
				return &sinks.Error{Err: errors.New("the output was deleted"), Rejected: true}
			}
			return nil
		})
		for id, notify := range map[string]string{"named": "bucket", "other": "buckets"} {
			w.change(func(txn *state.Txn) {
				txn.PutCommand(&fleet.Command{ID: fleet.CommandID(id), Notify: []string{notify}})
			})
			w.add(fleet.Activity{Kind: fleet.AuditEvent, Action: fleet.ActionHostResult, Target: id, Outcome: "Success", Hosts: hosts}, true)
			w.add(fleet.Activity{Kind: fleet.AuditEvent, Action: fleet.ActionEndCommand, Target: id, Outcome: "Success", Detail: map[string]string{"Notify": notify}}, true)
		}
		time.Sleep(time.Minute)
		var got []string
		for _, a := range w.accepted("bucket") {
			if got = append(got, a.upload); len(a.Events) > 0 {
				got[len(got)-1] = "the end of " + a.Events[0].Text("command-id")
			}
		}
		last := got[len(got)-1]
		slices.Sort(got)
		if got = slices.Compact(got); !slices.Equal(got, []string{"named/mi-a", "named/mi-c", "the end of named"}) || last != "the end of named" {
			t.Errorf("got %q, last %q", got, last)
		}
		if f := w.store.Delivery("bucket").Failures; len(f) != 1 || !f[0].Dropped {
			t.Errorf("failures %+v", f)
		}
	})
}

func TestHiddenOutputIsNotUploaded(t *testing.T) {
	inWorld(t, func(w *world) {
		w.secret("/key", "secret")
		w.put("bucket", fleet.Notification{S3: &fleet.S3Sink{Location: "s3://logs", AccessKey: "AKID", SecretKey: "{{ssm-secure:/key}}", Output: true}})
		finish := func(c fleet.Command) {
			w.change(func(txn *state.Txn) { txn.PutCommand(&c) })
			w.add(fleet.Activity{Kind: fleet.AuditEvent, Action: fleet.ActionHostResult, Target: string(c.ID), Hosts: []fleet.AuditHost{{ID: "mi-a"}}}, true)
			time.Sleep(time.Minute)
		}

		finish(fleet.Command{ID: "other-team", Comment: "hidden"})
		finish(fleet.Command{ID: "own"})
		if f := w.store.Delivery("bucket").Failures; len(f) > 0 {
			t.Errorf("got the failures %+v, want none for a command that did not ask for an upload", f)
		}

		finish(fleet.Command{ID: "asks", Comment: "hidden", Notify: []string{"bucket"}})
		if f := w.store.Delivery("bucket").Failures; len(f) != 1 || !f[0].Dropped || !strings.Contains(f[0].Error, "may not read the output") {
			t.Errorf("got the failures %+v, want the denied upload", f)
		}
		if got := w.accepted("bucket"); len(got) != 1 || got[0].upload != "own/mi-a" {
			t.Errorf("uploaded %+v, want only own/mi-a", got)
		}
	})
}

func TestOnlyUploadsWithoutASourceExpire(t *testing.T) {
	inWorld(t, func(w *world) {
		w.secret("/key", "secret")
		w.put("bucket", fleet.Notification{S3: &fleet.S3Sink{Location: "s3://logs", AccessKey: "AKID", SecretKey: "{{ssm-secure:/key}}", Output: true}})
		w.answers(func(attempt) error { return errDown })
		w.add(fleet.Activity{Kind: fleet.AuditEvent, Action: fleet.ActionHostResult, Target: "c", Hosts: []fleet.AuditHost{{ID: "mi-a"}, {ID: "mi-b"}}}, true)
		time.Sleep(10 * sourceWait)
		w.answers(func(a attempt) error {
			if a.upload == "c/mi-a" {
				return &sinks.Error{Err: fleet.Errorf(fleet.Unavailable, "mi-a is unreachable"), Unreadable: true}
			}
			return nil
		})
		time.Sleep(2 * maxBackoff)
		if f := w.store.Delivery("bucket").Failures; len(f) > 0 {
			t.Fatalf("the bucket's failures counted against the source: %+v", f)
		}
		time.Sleep(maxRejections * maxBackoff)
		if got, f := w.accepted("bucket"), w.store.Delivery("bucket").Failures; len(got) != 1 || got[0].upload != "c/mi-b" || len(f) != 1 || !f[0].Dropped {
			t.Errorf("uploaded %+v, failures %+v", got, f)
		}
	})
}

func TestRefusedRecipientIsVisible(t *testing.T) {
	inWorld(t, func(w *world) {
		mail := &fleet.MailSink{Server: "smtp://mail.example:587", From: "fleet@example.com", To: []string{"ops@example.com", "gone@example.com"}}
		w.put("mail", fleet.Notification{On: []string{"parameter"}, Mail: mail})
		w.parameters(1, 2)
		time.Sleep(time.Minute)
		w.wantDelivered("mail", names(1, 2))
		if f := w.store.Delivery("mail").Failures; len(f) != 1 || !f[0].Dropped || !strings.Contains(f[0].Error, "gone@example.com") {
			t.Errorf("failures %+v", f)
		}
		if err := w.test("mail"); err == nil || !strings.Contains(err.Error(), "only some recipients of mail: recipient gone@example.com") {
			t.Errorf("test: %v", err)
		}
	})
}

func TestFullDigestKeepsANewKindOfFailure(t *testing.T) {
	inWorld(t, func(w *world) {
		w.put("chat", fleet.Notification{On: []string{"all"}, Slack: &fleet.SlackSink{URL: "https://chat.example/a"}})
		w.parameters(1, 1500)
		for _, host := range []fleet.NodeID{"mi-a", "mi-b"} {
			w.add(fleet.Activity{Kind: fleet.AuditEvent, Action: fleet.ActionHostLost, Hosts: []fleet.AuditHost{{ID: host, Name: string(host)}}}, true)
		}
		time.Sleep(2 * time.Minute)
		got := w.accepted("chat")
		if len(got) != 1 {
			t.Fatalf("%d messages", len(got))
		}
		if m := got[0]; m.Events[len(m.Events)-1].Text(fleet.EventHostName) != "mi-a" || m.Omitted != 501 || m.OmittedFailures != 1 {
			t.Errorf("%d events, %d omitted, %d of them failures", len(m.Events), m.Omitted, m.OmittedFailures)
		}
	})
}

// The sink is simulated, so nothing connects to these URLs.
func TestNotesOfATestSeeSecretURLs(t *testing.T) {
	inWorld(t, func(w *world) {
		w.secret("/url", "https://acme.webhook.office.com/hidden1\n")
		w.put("chat", fleet.Notification{Slack: &fleet.SlackSink{URL: "{{ssm-secure:/url}}"}})
		w.others = nil
		_, notes, err := w.part.Test(w.t.Context(), "chat")
		if text := fmt.Sprint(notes); err != nil || !strings.Contains(text, "use --teams") || strings.Contains(text, "hidden1") {
			w.t.Errorf("got %s, %v", text, err)
		}
	})
}

func TestTeamsGetsDigests(t *testing.T) {
	inWorld(t, func(w *world) {
		w.change(func(txn *state.Txn) { txn.SetFeatures(entry.MaxLevel, 1) })
		w.put("chat", fleet.Notification{On: []string{"parameter"}, Teams: &fleet.TeamsSink{URL: "https://chat.example/a"}})
		w.parameters(1, 1)
		time.Sleep(time.Second)
		w.parameters(2, 3)
		time.Sleep(time.Minute)
		if got := w.accepted("chat"); len(got) != 1 || len(got[0].Events) != 3 {
			w.t.Errorf("%d messages", len(got))
		}
	})
}

func TestFirstTimeoutCountsAsFailing(t *testing.T) {
	inWorld(t, func(w *world) {
		w.answers(func(attempt) error {
			time.Sleep(time.Minute)
			return errors.New("timed out")
		})
		w.put("hook", webhook("parameter"))
		w.parameters(1, 1)
		time.Sleep(time.Minute + time.Second)
		if w.store.Delivery("hook").Error == "" {
			w.t.Error("the notification is still idle")
		}
	})
}
