package notifier

import (
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"fleet/node/feature/sinks"
	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/spec/warning"
	"fleet/raftfsm/state"
	"fleet/scripts/smtptest"
)

// withMailbox runs a test in which the notification "mail" sends to ops and oncall over a real mail
// server. Only the time is simulated.
func withMailbox(t *testing.T, options smtptest.Options, test func(w *world, server *smtptest.Server)) {
	t.Parallel()
	options.Scheme = "smtp+insecure"
	server := smtptest.Start(t, options)

	inWorld(t, func(w *world) {
		w.resign()
		w.part.cfg.NewSink = sinks.New
		w.lead()
		w.put("mail", mailToTwo(server))
		test(w, server)
	})
}

func mailToTwo(server *smtptest.Server) fleet.Notification {
	return fleet.Notification{
		On:   []string{"parameter", "failure"},
		Mail: &fleet.MailSink{Server: server.URL, From: "fleet@example.org", To: []string{"ops@example.org", "oncall@example.org"}},
	}
}

// wantMails checks how many mails with a text a recipient has.
func (w *world) wantMails(server *smtptest.Server, to, text string, want int) {
	w.t.Helper()
	synctest.Wait()
	got := 0
	for _, m := range server.Messages() {
		if slices.Contains(m.To, to+"@example.org") && strings.Contains(m.Body, text) {
			got++
		}
	}
	if got != want {
		w.t.Errorf("%s has %d mails with %q, want %d", to, got, text, want)
	}
}

var greylisting = smtptest.Options{Once: map[string]string{"oncall@example.org": "450 4.2.0 greylisted"}}

// The server defers one of two recipients once. Each gets the mail exactly once.
func TestDeferredRecipientGetsTheMail(t *testing.T) {
	withMailbox(t, greylisting, func(w *world, server *smtptest.Server) {
		w.parameters(1, 1)
		time.Sleep(10 * time.Minute)

		w.wantMails(server, "ops", "/p1", 1)
		w.wantMails(server, "oncall", "/p1", 1)
		if d := w.store.Delivery("mail"); d.Error != "" || d.Seq != 1 || w.warnings() != nil {
			w.t.Errorf("got %+v with the warnings %v, want line 1 without an error or warning", d, w.warnings())
		}
	})
}

// The leader changes while a recipient is deferred. The new leader sends the mail again.
func TestDeferredMailSurvivesTheLeader(t *testing.T) {
	withMailbox(t, greylisting, func(w *world, server *smtptest.Server) {
		w.parameters(1, 1)
		time.Sleep(15 * time.Second)
		w.wantMails(server, "ops", "/p1", 1)

		w.resign()
		w.lead()
		time.Sleep(10 * time.Minute)

		w.wantMails(server, "oncall", "/p1", 1)
	})
}

// One mailbox stays full. The other keeps getting mail, and the notification fails visibly.
func TestFullMailboxDelaysNoOther(t *testing.T) {
	full := smtptest.Options{Replies: map[string]string{"oncall@example.org": "452 4.2.2 mailbox full"}}
	withMailbox(t, full, func(w *world, server *smtptest.Server) {
		for i := 1; i <= 2; i++ {
			w.parameters(i, i)
			time.Sleep(time.Minute)
		}

		w.wantMails(server, "ops", "/p2", 1)
		if got, want := w.warnings(), []string{warning.NotificationFailing.Code}; !slices.Equal(got, want) {
			w.t.Errorf("during the retries: got the warnings %v, want %v", got, want)
		}

		time.Sleep(2 * time.Hour)

		w.wantMails(server, "ops", "/p1", 1)
		if got, want := w.warnings(), []string{warning.NotificationDropped.Code}; !slices.Equal(got, want) {
			w.t.Errorf("after the retries: got the warnings %v, want %v", got, want)
		}
	})
}

// An outage is reported outside the queue, and reaches a deferred recipient too.
func TestOutageReachesADeferredRecipient(t *testing.T) {
	withMailbox(t, greylisting, func(w *world, server *smtptest.Server) {
		go func() { testcheck.NoError(w.t, w.part.Run(w.t.Context())) }()

		w.outage.Store(new(warning.NoQuorum.With()))
		time.Sleep(5 * time.Minute)

		w.wantMails(server, "ops", "Outage, as seen", 1)
		w.wantMails(server, "oncall", "Outage, as seen", 1)
	})
}

// The owner can no longer read a secret. The mailbox gets one last message, without the waiting event.
func TestLastMessageReachesTheMailbox(t *testing.T) {
	withMailbox(t, smtptest.Options{}, func(w *world, server *smtptest.Server) {
		n := mailToTwo(server)
		n.Proxy = "{{ssm-secure:/proxy}}"
		w.secret("/proxy", "none")
		w.put("mail", n)

		w.change(func(txn *state.Txn) {
			txn.PutOperator(&fleet.Operator{Name: "admin", May: []string{"DefineNotification"}})
		})
		w.parameters(1, 1)
		time.Sleep(time.Hour)

		w.wantMails(server, "ops", "Notification mail has stopped", 1)
		w.wantMails(server, "ops", "/p1", 0)
	})
}

// The owner is removed, and the mail server is on the voter, as in the guide. It still gets the last message.
func TestLastMessageReachesALocalRelay(t *testing.T) {
	withMailbox(t, smtptest.Options{}, func(w *world, server *smtptest.Server) {
		w.removeOwner()
		time.Sleep(time.Hour)

		w.wantMails(server, "ops", "Notification mail has stopped", 1)
		w.wantMails(server, "ops", "/p1", 0)
	})
}
