package sinks

import (
	"encoding/hex"
	"io"
	"maps"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/scripts/smtptest"
)

func mailTo(s *smtptest.Server, password string, to ...string) fleet.Notification {
	n := fleet.Notification{CA: s.CA, Mail: &fleet.MailSink{Server: s.URL, From: "Fleet <fleet@example.org>", To: to, Password: password}}
	if password != "" {
		n.Mail.User = "ana"
	}
	return n
}

func TestMailWithSTARTTLS(t *testing.T) {
	t.Parallel()
	s := smtptest.Start(t, smtptest.Options{User: "ana", Password: "hunter2", Replies: map[string]string{
		"gone@example.org": "550 5.1.1 no such user, hunter2", "full@example.org": "452 4.2.2 mailbox full",
	}})
	n := mailTo(s, "hunter2\n", "ops@example.org")
	for range 2 {
		testcheck.NoError(t, sendOnce(t, n, sampleMessage()))
	}
	some := &Message{Events: []fleet.Event{sampleEvent(2, "Host db1 is offline", true)}}
	testcheck.NoError(t, sendOnce(t, mailTo(s, "hunter2", "gone@example.org", "Ops <ops@example.org>", "full@example.org"), some))
	got := s.Messages()
	if len(got) != 3 || got[0].Subject != "[acme] Window patch failed" || got[0].From != "fleet@example.org" || got[0].Header.Get("Auto-Submitted") != "auto-generated" {
		t.Fatalf("%s", got)
	}
	if id := got[0].Header.Get("Message-ID"); !strings.HasSuffix(id, "@example.org>") || id != got[1].Header.Get("Message-ID") || id == got[2].Header.Get("Message-ID") {
		t.Errorf("message IDs: %s", got)
	}
	for _, text := range []string{some.Refused.Err().Error(), got[2].Body} {
		if !strings.Contains(text, "gone@example.org: 550") || !strings.Contains(text, "full@example.org: 452") || strings.Contains(text, "hunter2") {
			t.Errorf("refusals: %s", text)
		}
	}
	for _, text := range hostileTexts {
		testcheck.NoError(t, sendOnce(t, n, hostileMessage(text)))
	}
	if got = s.Messages(); len(got) != 3+len(hostileTexts) {
		t.Errorf("%d messages", len(got))
	}
	for _, m := range got {
		if !slices.Equal(m.To, []string{"ops@example.org"}) || !strings.HasSuffix(m.Body, "of fleet acme.\r\n") {
			t.Errorf("%v: %q", m.To, m.Body)
		}
	}

	wantFailure(t, sendOnce(t, mailTo(s, "hunter2", "gone@example.org"), sampleMessage()), "no such user, (secret)", false)
	wantFailure(t, sendOnce(t, mailTo(s, "", "ops@example.org"), sampleMessage()), "530", false)
	err := sendOnce(t, mailTo(s, "wrong", "ops@example.org"), sampleMessage())
	if wantFailure(t, err, "code 535 5.7.8", false); err != nil && strings.Contains(err.Error(), hex.EncodeToString([]byte("wrong"))) {
		t.Error(err)
	}
	untrusted := n
	untrusted.CA = ""
	wantFailure(t, sendOnce(t, untrusted, sampleMessage()), "unknown authority", false)
	s.Stop()
	wantFailure(t, sendOnce(t, n, sampleMessage()), "refused", false)
	s.Restart()
	testcheck.NoError(t, sendOnce(t, n, sampleMessage()))
}

func TestMailWithImplicitTLSAndLoginThroughProxy(t *testing.T) {
	t.Parallel()
	s := smtptest.Start(t, smtptest.Options{Scheme: "smtps", User: "ana", Password: "hunter2", Without: []string{"PLAIN"}})
	var tunnels atomic.Int32
	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		far, err := net.Dial("tcp", strings.TrimPrefix(s.URL, "smtps://"))
		if err != nil {
			return
		}
		defer far.Close()
		tunnels.Add(1)
		near, _, _ := http.NewResponseController(w).Hijack()
		defer near.Close()
		io.WriteString(near, "HTTP/1.1 200 OK\r\n\r\n")
		go io.Copy(near, far)
		io.Copy(far, near)
	}))
	defer proxy.Close()
	n := mailTo(s, "hunter2", "ops@example.org")
	n.Proxy = proxy.URL
	testcheck.NoError(t, sendOnce(t, n, sampleMessage()))
	if len(s.Messages()) != 1 || tunnels.Load() != 1 {
		t.Errorf("%d messages, %d tunnels", len(s.Messages()), tunnels.Load())
	}
}

func TestMailWithoutTLS(t *testing.T) {
	t.Parallel()
	for reply, rejected := range map[string]bool{"552 5.3.4 too large": true, "451 4.3.0 try later": false} {
		s := smtptest.Start(t, smtptest.Options{Scheme: "smtp+insecure", Replies: map[string]string{"DATA": reply}})
		n := mailTo(s, "", "ops@example.org")
		wantFailure(t, sendOnce(t, n, sampleMessage()), reply, rejected)
		wantFailure(t, sendOnce(t, mailTo(s, "hunter2", "ops@example.org"), sampleMessage()), "password unencrypted", false)
		wantFailure(t, sendOnce(t, mailTo(s, "", "ops@example.org\r\nBcc: eve@example.org"), sampleMessage()), "invalid mail address", false)
		n.Mail.Server = strings.Replace(s.URL, "+insecure", "", 1)
		wantFailure(t, sendOnce(t, n, sampleMessage()), "does not offer STARTTLS", false)
	}
}

func TestMailWithDisabledPasswords(t *testing.T) {
	t.Parallel()
	s := smtptest.Start(t, smtptest.Options{User: "ana", Password: "hunter2", Without: []string{"PLAIN"}, Replies: map[string]string{
		"AUTH": "535 5.7.139 Authentication unsuccessful, SmtpClientAuthentication is disabled for the Tenant. ",
	}})
	err := sendOnce(t, mailTo(s, "hunter3", "ops@example.org"), sampleMessage())
	wantFailure(t, err, "code 535 5.7.139: unless the password is wrong, Microsoft 365", false)
}

// The line of a request for approval is too long for the digest. The mail still has its terms and its link.
func TestMailSpellsOutApproval(t *testing.T) {
	t.Parallel()
	s := smtptest.Start(t, smtptest.Options{Scheme: "smtp+insecure"})
	request := sampleEvent(1, strings.Repeat("long ", 200), false)
	maps.Copy(request.Detail, map[string]any{
		"execution-id":      "7c1e0000-0000-4000-8000-000000000001",
		"requester":         "kim@corp",
		fleet.EventAccess:   "a personal account (in sudo) on role=db",
		fleet.EventDuration: "2h",
		fleet.EventURL:      "https://fleet.example.com/approvals/7c1e",
	})

	testcheck.NoError(t, sendOnce(t, mailTo(s, "", "ops@example.org"), &Message{Events: []fleet.Event{request}}))

	const want = "Request 7c1e0000 of kim@corp\r\n" +
		"  Access: a personal account (in sudo) on role=db\r\n" +
		"  Duration: 2h\r\n" +
		"  Answer at: https://fleet.example.com/approvals/7c1e\r\n"
	if got := s.Messages()[0].Body; !strings.Contains(got, want) {
		t.Errorf("the body is %q, want it to contain %q", got, want)
	}
}

// A server greylists one recipient and does not know another. The second attempt goes only to the first.
func TestMailRetriesOnlyDeferredRecipients(t *testing.T) {
	t.Parallel()
	s := smtptest.Start(t, smtptest.Options{
		Scheme:  "smtp+insecure",
		Replies: map[string]string{"gone@example.org": "550 5.1.1 no such user"},
		Once:    map[string]string{"grey@example.org": "450 4.2.0 greylisted"},
	})
	n := mailTo(s, "", "ops@example.org", "Grey <grey@example.org>", "gone@example.org")

	m := sampleMessage()
	testcheck.NoError(t, sendOnce(t, n, m))
	temporary, _ := m.Refused.Split()
	m.Only = temporary.Recipients()
	testcheck.NoError(t, sendOnce(t, n, m))

	var got []string
	for _, received := range s.Messages() {
		got = append(got, strings.Join(received.To, "+"))
	}
	if want := []string{"ops@example.org", "grey@example.org"}; !slices.Equal(got, want) || len(m.Refused) > 0 {
		t.Errorf("the mails went to %q with the refusals %v, want %q and none", got, m.Refused, want)
	}
}

// Mail goes to port 25 without TLS only if it stays on this host, and the URL leaves the port open.
func TestWhichServersHaveALocalRelay(t *testing.T) {
	for _, test := range []struct{ server, user, proxy, want string }{
		{server: "smtp://localhost", want: "localhost:25"},
		{server: "smtp://[::1]", proxy: "none", want: "[::1]:25"},
		{server: "smtp://localhost:587"},
		{server: "smtps://localhost"},
		{server: "smtp://mail.example.org"},
		{server: "smtp://localhost", user: "ana"},
		{server: "smtp://localhost", proxy: "http://proxy.example.org"},
	} {
		n := fleet.Notification{Proxy: test.proxy, Mail: &fleet.MailSink{Server: test.server, User: test.user}}
		if got := localRelayOf(Config{Notification: n}); got != test.want {
			t.Errorf("%+v: got %q, want %q", test, got, test.want)
		}
	}
}

// smtp://localhost keeps using the submission port while a server listens there, and otherwise uses the relay.
func TestMailFallsBackToTheLocalRelay(t *testing.T) {
	t.Parallel()
	submission := smtptest.Start(t, smtptest.Options{})
	relay := smtptest.Start(t, smtptest.Options{Scheme: "smtp+insecure"})
	sink, err := newMail(Config{Notification: mailTo(submission, "", "ops@example.org")})
	testcheck.NoError(t, err)
	sink.(*mail).localRelay = strings.TrimPrefix(relay.URL, "smtp+insecure://") // a test cannot listen on port 25

	testcheck.NoError(t, sink.Send(t.Context(), sampleMessage()))
	submission.Stop()
	testcheck.NoError(t, sink.Send(t.Context(), sampleMessage()))

	if first, second := len(submission.Messages()), len(relay.Messages()); first != 1 || second != 1 {
		t.Errorf("the submission port got %d mails and the relay %d, want 1 each", first, second)
	}
}
