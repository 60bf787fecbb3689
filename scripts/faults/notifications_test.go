//go:build faults && unix

package faults

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/operator/params"
	"fleet/node/system/outbound/s3test"
	"fleet/scripts/smtptest"
)

// flakyWebhook checks signatures, and fails every second request.
type flakyWebhook struct {
	t   *testing.T
	key string

	mu       sync.Mutex
	requests int
	accepted []string
}

func (h *flakyWebhook) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	body, err := io.ReadAll(r.Body)
	if err != nil { // the sender was killed
		return
	}
	mac := hmac.New(sha256.New, []byte(h.key))
	fmt.Fprintf(mac, "%s.%s.%s", r.Header.Get("Webhook-Id"), r.Header.Get("Webhook-Timestamp"), body)
	if r.Header.Get("Webhook-Signature") != "v1,"+base64.StdEncoding.EncodeToString(mac.Sum(nil)) {
		h.t.Errorf("wrong signature for %s", body)
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.requests++; h.requests%2 == 1 {
		w.WriteHeader(http.StatusServiceUnavailable)
		return
	}
	h.accepted = append(h.accepted, string(body))
}

func (h *flakyWebhook) text() string {
	h.mu.Lock()
	defer h.mu.Unlock()
	return strings.Join(h.accepted, "\n")
}

// eventIDs returns the ID of each parameter's event in lines of JSON, and the number of repeats.
func eventIDs(t *testing.T, lines string) (ids map[string]string, repeats int) {
	t.Helper()
	ids = map[string]string{}
	for line := range strings.Lines(lines) {
		var e fleet.Event
		if json.Unmarshal([]byte(line), &e) != nil { // an object that is being uploaded
			continue
		}
		name := e.Text("name")
		if id, seen := ids[name]; seen {
			if repeats++; id != e.ID {
				t.Fatalf("the event of %s has the IDs %s and %s", name, id, e.ID)
			}
		}
		ids[name] = e.ID
	}
	return ids, repeats
}

// addDigest records in mailed the parameters that a digest email covers. A long digest lists
// only the first events, followed by a count of the rest.
func addDigest(mailed map[int]bool, body string) {
	last := 0
	for _, m := range regexp.MustCompile(`/load/(\d{4})`).FindAllStringSubmatch(body, -1) {
		last, _ = strconv.Atoi(m[1])
		mailed[last] = true
	}
	if m := regexp.MustCompile(`Not shown: (\d+) more`).FindStringSubmatch(body); m != nil {
		for more, _ := strconv.Atoi(m[1]); more > 0; more-- {
			mailed[last+more] = true
		}
	}
}

// TestNotificationsSurviveKills sends 1,000 events to real SMTP and S3 servers and a failing
// webhook, beside a dead one, while the leader is killed three times.
func TestNotificationsSurviveKills(t *testing.T) {
	t.Parallel()
	const events, batch, password, value = 1000, 10, "mail-password-7", "secret-value-9"
	hook := &flakyWebhook{t: t, key: "signing-key-8"}
	web := httptest.NewServer(hook)
	t.Cleanup(web.Close)
	mail, bucket := smtptest.Start(t, smtptest.Options{User: "fleet", Password: password}), s3test.Start(t)
	f := start(t, 3, 0)

	file := func(name, content string) string {
		path := filepath.Join(f.dir, name)
		testcheck.NoError(t, os.WriteFile(path, []byte(content), 0o600))
		return path
	}
	secrets := map[string]string{"hook": hook.key, "mail": password, "s3": s3test.SecretKey, "app": value}
	for name, secret := range secrets {
		f.fleet("param", "put", "--secret", "/keys/"+name, "--file", file(name, secret))
	}
	for _, sink := range [][]string{
		{"dead", "--webhook", "http://" + testcheck.FreeAddress(t)},
		{"hook", "--webhook", web.URL, "--signing-key", "/keys/hook"},
		{"mail", "--smtp", mail.URL, "--ca", file("ca.pem", mail.CA), "--smtp-user", "fleet", "--smtp-password", "/keys/mail",
			"--mail-from", "fleet@example.com", "--mail-to", "ops@example.com"},
		{"bucket", "--s3", "s3://" + s3test.Bucket + "/p", "--s3-endpoint", bucket.Endpoint, "--s3-access-key", s3test.AccessKey,
			"--s3-secret-key", "/keys/s3", "--s3-output", "--s3-recordings"},
	} {
		f.fleet(append([]string{"notify", "put", "--on", "parameter"}, sink...)...)
	}

	var down *host
	for n := 0; n < events; n += batch {
		f.until("the parameters are stored", 2*time.Minute, func() bool {
			var items []client.Change
			for i := n; i < n+batch; i++ {
				items = append(items, client.Change{DefineItem: fleet.DefineItem{Name: fmt.Sprintf("/load/%04d", i)}, Content: []byte("x")})
			}
			c := f.client()
			defer c.Close()
			_, err := params.Put(t.Context(), c, items, params.PutOptions{})
			return err == nil
		})
		if n%300 == 200 {
			if down != nil {
				down.restartAfter(0)
			}
			down = f.leader(nil)
			down.kill()
		}
	}
	down.restartAfter(0)
	f.fleet("param", "grant", "put", "/keys/app", "--all")
	f.fleet("run", "--all", "--", "echo plain-output; cat "+filepath.Join(f.dir, "app"))
	auditor := filepath.Join(f.dir, "auditor.key")
	f.fleet("session", "recording", "put", "everywhere", "--all", "--new-key", auditor)
	f.fleet("exec", "h2", "--", "echo", "recorded-output")

	objects := func(prefix string) (text string) {
		for key, content := range bucket.Objects(t) {
			if strings.HasPrefix(key, prefix) {
				text += content + "\n"
			}
		}
		return text
	}
	mailText := func() (text string) {
		for _, m := range mail.Messages() {
			text += m.Body
		}
		return text
	}
	var posted, stored map[string]string
	var postedAgain, storedAgain int
	mailed := map[int]bool{}
	f.until("all events have arrived", 3*time.Minute, func() bool {
		time.Sleep(500 * time.Millisecond)
		posted, postedAgain = eventIDs(t, hook.text())
		stored, storedAgain = eventIDs(t, objects("p/events/"))
		for _, m := range mail.Messages() {
			addDigest(mailed, m.Body)
		}
		return len(posted) == events && len(stored) == events && len(mailed) == events && strings.Contains(objects("p/"), "plain-output\n***")
	})
	t.Logf("webhook: %d events, %d repeated; S3: %d events, %d repeated; mail: %d events in %d messages",
		len(posted), postedAgain, len(stored), storedAgain, len(mailed), len(mail.Messages()))
	if !maps.Equal(posted, stored) {
		t.Error("the webhook and the bucket have different IDs for the same events")
	}
	for name, secret := range secrets {
		if strings.Contains(hook.text()+objects("")+mailText(), secret) {
			t.Errorf("the secret /keys/%s reached a sink", name)
		}
	}
	var recording string
	f.until("the recording is uploaded", time.Minute, func() bool {
		recording = strings.TrimSuffix(objects("p/recordings/"), "\n")
		return strings.HasSuffix(recording, "\xff\xff\xff\xff")
	})
	if played := f.fleet("session", "replay", file("session.rec", recording), "--identity", auditor, "--speed", "0"); !strings.Contains(played, "recorded-output") ||
		strings.Contains(recording, "recorded-output") {
		t.Errorf("the recording is not encrypted, or plays as %q", played)
	}
	if list := f.fleet("notify", "show", "dead"); !strings.Contains(list, "connection refused") {
		t.Errorf("the dead sink's failure is not shown:\n%s", list)
	}
	t.Log(f.fleet("audit", "verify"))
}
