package sinks

import (
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
)

func sampleEvent(n int, summary string, failure bool) fleet.Event {
	return fleet.Event{
		Version: "0", ID: fmt.Sprintf("00000000-0000-4000-8000-%012d", n), DetailType: "Sample", Time: "2026-11-05T02:03:04Z", Resources: []string{},
		Detail: map[string]any{fleet.EventSummary: summary, fleet.EventFailure: failure},
	}
}

func sampleMessage() *Message {
	return &Message{Events: []fleet.Event{sampleEvent(1, "Window patch failed", true)}}
}

// sendOnce makes one attempt with a new sink, without the environment's proxy.
func sendOnce(t *testing.T, n fleet.Notification, m *Message) error {
	if n.Proxy == "" {
		n.Proxy = "none"
	}
	sink, err := New(Config{Notification: n, Name: "alerts", Fleet: "acme"})
	if err != nil {
		return err
	}
	defer sink.Close()
	return sink.Send(t.Context(), m)
}

func isRejected(err error) bool {
	e, ok := errors.AsType[*Error](err)
	return ok && e.Rejected
}

func wantFailure(t *testing.T, err error, part string, rejected bool) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), part) || isRejected(err) != rejected {
		t.Errorf("got %v (rejected: %t), want %q (rejected: %t)", err, isRejected(err), part, rejected)
	}
}

func certificateOf(s *httptest.Server) string {
	return string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: s.Certificate().Raw}))
}

// The vector is the one that the Standard Webhooks libraries publish.
func TestWebhookSignatureVector(t *testing.T) {
	key, err := signingKey("whsec_" + "MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw\n")
	testcheck.NoError(t, err)
	for _, text := range []string{"whsec_", "whsec_not base64", "\n"} {
		if _, err := signingKey(text); err == nil {
			t.Errorf("%q is a key", text)
		}
	}
	if got := signWebhook(key, "msg_p5jXN8AQM9LWM0D4loKWxJek", "1614265330", []byte(`{"test": 2432232314}`)); got != "v1,g0hM9SsE+OTPJTGt/tmIKtSyZlE3uFJELVlNIOLJ1OE=" {
		t.Error(got)
	}
}

func TestWebhookRequest(t *testing.T) {
	m := sampleMessage()
	var requests atomic.Int32
	s := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		requests.Add(1)
		body, _ := io.ReadAll(r.Body)
		want, _ := json.Marshal(m.Events[0])
		h := r.Header.Get
		if string(body) != string(want) || h("webhook-id") != m.Events[0].ID || h("Authorization") != "Bearer token" || h("Content-Type") != "application/json" ||
			h("webhook-signature") != signWebhook([]byte("plain key"), h("webhook-id"), h("webhook-timestamp"), body) {
			t.Errorf("%v %s", r.Header, body)
		}
		w.WriteHeader(http.StatusNoContent)
	}))
	defer s.Close()
	n := fleet.Notification{Webhook: &fleet.WebhookSink{URL: s.URL + "\n", SigningKey: "plain key\n", Authorization: "Bearer token\n"}}
	wantFailure(t, sendOnce(t, n, m), "unknown authority", false)
	n.CA, n.Proxy = certificateOf(s), "none"
	testcheck.NoError(t, sendOnce(t, n, m))
	confined, err := New(Config{Notification: n, Confined: true})
	testcheck.NoError(t, err)
	wantFailure(t, confined.Send(t.Context(), m), "roles do not permit", false)
	if requests.Load() != 1 {
		t.Errorf("%d requests", requests.Load())
	}
}

func TestHTTPAnswers(t *testing.T) {
	for _, c := range []struct {
		status        int
		body, want    string
		webhook, chat bool // whether each sink treats the response as a permanent rejection
	}{
		{302, "", "redirects are not followed", false, false},
		{307, "", "redirects are not followed", false, false},
		{400, "Invalid webhook", "400 Bad Request", true, false},
		{400, "invalid_payload", "invalid_payload", true, true},
		{401, "", "401", false, false},
		{404, "channel_not_found", "channel_not_found", false, false},
		{413, "", "413", true, true},
		{415, "", "415", true, true},
		{422, "", "422", true, true},
		{429, "", "429", false, false},
		{500, "", "500", false, false},
	} {
		s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Path != "/login" {
				w.Header().Set("Location", "/login")
				w.Header().Set("Retry-After", "7")
				http.Error(w, c.body, c.status)
			}
		}))
		wantFailure(t, sendOnce(t, fleet.Notification{Slack: &fleet.SlackSink{URL: s.URL}}, sampleMessage()), c.want, c.chat)
		err := sendOnce(t, fleet.Notification{Webhook: &fleet.WebhookSink{URL: s.URL}}, sampleMessage())
		wantFailure(t, err, c.want, c.webhook)
		if e, ok := errors.AsType[*Error](err); !ok || e.RetryAfter != 7*time.Second {
			t.Errorf("%d: %#v", c.status, err)
		}
		s.Close()
	}
}

func TestEchoedSecretsStayOutOfErrors(t *testing.T) {
	for _, answer := range []string{
		"HTTP/1.1 500 %s\r\n\r\n", "HTTP/1.1 400 Bad\r\n\r\n%s", "%s\r\n\r\n", "HTTP/1.1 200 OK\r\n%s\x01\r\n\r\n", "HTTP/1.1 302 Found\r\nLocation: %%%s\r\n\r\n",
		"HTTP/1.1 200 OK\r\nContent-Length: %s\r\n\r\n", "%.0s",
	} {
		s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			request, _ := httputil.DumpRequest(r, true)
			conn, _, _ := http.NewResponseController(w).Hijack()
			fmt.Fprintf(conn, answer, strings.Join(strings.Fields(string(request)), "_"))
			conn.Close()
		}))
		server := s.Listener.Addr().String()
		address := "http://ana:hush1@" + server + "/hush2?key=hush3"
		for _, n := range []fleet.Notification{
			{Webhook: &fleet.WebhookSink{URL: address, Authorization: "Bearer hush4", SigningKey: "hush5"}},
			{Slack: &fleet.SlackSink{URL: address}},
			{Slack: &fleet.SlackSink{URL: address}, Proxy: "ana:hush6@" + server},
			{Slack: &fleet.SlackSink{URL: "https://" + server + "/hush2"}, Proxy: "ana:hush6@" + server},
			{Slack: &fleet.SlackSink{URL: "http://" + server + "/hush%"}},
			{Webhook: &fleet.WebhookSink{URL: address, Authorization: "hush\nhush"}},
		} {
			if err := sendOnce(t, n, sampleMessage()); err == nil || strings.Contains(err.Error(), "hush") || strings.Contains(err.Error(), "YW5h") {
				t.Errorf("%q: %v", answer, err)
			}
		}
		s.Close()
	}
}
