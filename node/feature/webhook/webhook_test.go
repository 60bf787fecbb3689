package webhook

import (
	"bytes"
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"reflect"
	"slices"
	"strings"
	"sync"
	"testing"

	"golang.org/x/net/http/httpguts"

	"fleet/node/command/runcmd"
	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/system/process"
)

const hookPath = "/hooks/T0K3N-in-path?key=T0K3N-in-query"

// server records requests as "METHOD URI CONTENT-TYPE AUTHORIZATION BODY".
type server struct {
	*httptest.Server
	mu  sync.Mutex
	got []string
}

func newServer(t *testing.T, handle http.HandlerFunc) *server {
	s := &server{}
	s.Server = httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		s.mu.Lock()
		s.got = append(s.got, fmt.Sprintf("%s %s %s %q %s", r.Method, r.RequestURI, r.Header.Get("Content-Type"), r.Header.Get("Authorization"), body))
		s.mu.Unlock()
		handle(w, r)
	}))
	t.Cleanup(s.Close)
	return s
}

func (s *server) want(t *testing.T, requests ...string) {
	t.Helper()
	s.mu.Lock()
	defer s.mu.Unlock()
	if !slices.Equal(s.got, requests) {
		t.Errorf("got the requests %q, want %q", s.got, requests)
	}
}

// newTask resolves Fleet-Webhook for a secret integration, as a host does.
func newTask(t *testing.T, secret, body string) *runcmd.Task {
	content, _, _ := document.Builtin("Fleet-Webhook")
	d, err := document.Parse(content)
	testcheck.NoError(t, err)
	parameters := map[string][]string{"integration": {"{{ssm:/webhooks/chat}}"}}
	if body != "" {
		parameters["bodyBase64"] = []string{base64.StdEncoding.EncodeToString([]byte(body))}
	}
	steps, _, err := document.Resolve(d, parameters, func(_, name string) ([]byte, error) { return []byte(document.SecretMark(name, 3)), nil })
	testcheck.NoError(t, err)
	task := &runcmd.Task{Step: &steps[0], Account: process.Account{Own: true}, Stdout: new(bytes.Buffer), Stderr: new(bytes.Buffer)}
	return task.WithSecrets(func(_ context.Context, name string, version uint32) (string, error) {
		if name != "/webhooks/chat" || version != 3 || secret == "" {
			return "", errors.New("no grant")
		}
		return secret, nil
	})
}

// check runs a task, and compares its output and the reason of its failure.
func check(t *testing.T, task *runcmd.Task, stdout, reason string) {
	t.Helper()
	want, stderr := runcmd.Outcome{State: fleet.Success}, ""
	if reason != "" {
		want, stderr = runcmd.Outcome{State: fleet.Failed, Code: 1, Reason: reason}, reason+"\n"
	}
	got := Plugins()[task.Step.Action].Run(t.Context(), task)
	if !reflect.DeepEqual(got, want) || strings.TrimSpace(fmt.Sprint(task.Stdout)) != stdout || fmt.Sprint(task.Stderr) != stderr {
		t.Errorf("got  %+v %s %q\nwant %+v %s", got, task.Stdout, task.Stderr, want, stdout)
	}
}

func TestRequests(t *testing.T) {
	for name, c := range map[string]struct{ stored, body, want string }{
		"URL":            {"URL", `{"text":"{{ssm:/x}}"}`, `application/json "" {"text":"{{ssm:/x}}"}`},
		"saved URL":      {"\uFEFF URL\r\n", "done\n", "text/plain; charset=utf-8 \"\" done\n"},
		"headers":        {`{"url":"URL","headers":{"authorization":"Bearer abc ","content-type":"text/xml"},"payload":"x"}`, "<a/>", `text/xml "Bearer abc" <a/>`},
		"payload":        {`{"Description":"d","Url":"URL","payload":{"a":1}}`, "", `application/json "" {"a":1}`},
		"body as a text": {`{"url":"URL","body":"{\"a\":1}"}`, "", `application/json "" {"a":1}`},
	} {
		t.Run(name, func(t *testing.T) {
			s := newServer(t, func(w http.ResponseWriter, r *http.Request) { fmt.Fprint(w, "<ok> via ", r.Header.Get("Via")) })
			check(t, newTask(t, strings.Replace(c.stored, "URL", s.URL+hookPath, 1), c.body), `{"ResponseCode":200,"Response":"<ok> via 1.1 fleet"}`, "")
			s.want(t, "POST "+hookPath+" "+c.want)
		})
	}
}

func TestResponses(t *testing.T) {
	long, _ := json.Marshal(result{200, strings.Repeat("é", 1998) + "..."})
	for name, c := range map[string]struct {
		handle         http.HandlerFunc
		stdout, reason string
	}{
		"no content": {func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusNoContent) }, `{"ResponseCode":204,"Response":""}`, ""},
		"long":       {func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, strings.Repeat("é", 1<<20)) }, string(long), ""},
		"binary":     {func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, "\x1b\xff") }, "{\"ResponseCode\":200,\"Response\":\"\\u001b\uFFFD\"}", ""},
		"redirect": {
			func(w http.ResponseWriter, r *http.Request) {
				http.Redirect(w, r, "/next", http.StatusTemporaryRedirect)
			},
			`{"ResponseCode":307,"Response":""}`, "the webhook answered 307 Temporary Redirect: redirects are not followed; store the final URL",
		},
		"echo": {
			func(w http.ResponseWriter, r *http.Request) {
				w.WriteHeader(http.StatusServiceUnavailable)
				fmt.Fprintln(w, r.Host, r.RequestURI, r.URL.Query().Get("key"), r.Header.Get("X-Key"), strings.Fields(r.Header.Get("Authorization"))[1])
			},
			`{"ResponseCode":503,"Response":"(secret) (secret) (secret) (secret) (secret)\n"}`, "the webhook answered 503 Service Unavailable",
		},
		"closed": {func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) }, "", "call the webhook: the server closed the connection without a response"},
		"cut": {
			func(w http.ResponseWriter, _ *http.Request) { w.Header().Set("Content-Length", "9") },
			"", "call the webhook: the response is incomplete",
		},
	} {
		t.Run(name, func(t *testing.T) {
			s := newServer(t, c.handle)
			stored := `{"url":"` + s.URL + hookPath + `","headers":{"Authorization":"Bearer T0K3N-in-header","X-Key":"k3y1","Idempotency-Key":"1"}}`
			check(t, newTask(t, stored, "{}"), c.stdout, c.reason)
			s.want(t, "POST "+hookPath+` application/json "Bearer T0K3N-in-header" {}`)
		})
	}
}

func TestNothingIsSent(t *testing.T) {
	s := newServer(t, func(http.ResponseWriter, *http.Request) {})
	untrusted := httptest.NewUnstartedServer(s.Config.Handler)
	untrusted.Config.ErrorLog = log.New(io.Discard, "", 0)
	untrusted.StartTLS()
	defer untrusted.Close()
	const badJSON = `invalid integration: expected a URL, or a JSON object with "url" and optionally "headers" (a map of strings), "payload" and "description"`
	object := `{"url":"` + s.URL + `"`
	for stored, reason := range map[string]string{
		"":                                   "no grant",
		strings.TrimPrefix(s.URL, "http://"): "call the webhook: the URL must look like https://HOST/PATH",
		untrusted.URL + hookPath:             "call the webhook: the certificate of the server is not trusted, has expired or is for another name",
		object:                               badJSON,
		object + `} x`:                       badJSON,
		object + `,"T0K3N":1}`:               badJSON,
		`{}`:                                 badJSON,
		object + `,"headers":{"A":"b\nc"}}`:  "invalid integration: a header has an invalid name, or a line break or control character in its value",
	} {
		check(t, newTask(t, stored, ""), "", reason)
	}
	for reason, change := range map[string]func(*runcmd.Task){
		"fleet:webhook cannot run as another user":                                                 func(task *runcmd.Task) { task.Account.Own = false },
		"bodyBase64 is not valid base64":                                                           func(task *runcmd.Task) { task.Step.Inputs["bodyBase64"] = "{}" },
		`invalid input "body": fleet:webhook expects the string inputs integration and bodyBase64`: func(task *runcmd.Task) { task.Step.Inputs["body"] = "x" },
	} {
		task := newTask(t, s.URL, "")
		change(task)
		check(t, task, "", reason)
	}
	s.want(t)
}

func TestTimeout(t *testing.T) {
	s := newServer(t, func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() })
	task := newTask(t, s.URL, "")
	task.Step.Inputs["timeoutSeconds"] = int64(document.MinTimeout.Seconds())
	want := runcmd.Outcome{State: fleet.ExecutionTimedOut, Code: -1, Reason: fmt.Sprintf("the webhook did not answer within %s; it may have received the request", document.MinTimeout)}
	if got := (plugin{}).Run(t.Context(), task); !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v, want %+v", got, want)
	}
}

func FuzzIntegration(f *testing.F) {
	f.Add("https://example.test/hook\n")
	f.Add(`{"url":"https://example.test","headers":{"A":"b"},"payload":{"a":1}}`)
	f.Fuzz(func(t *testing.T, text string) {
		in, err := parseIntegration(text)
		if err != nil {
			return
		}
		for name, values := range in.header {
			if !httpguts.ValidHeaderFieldName(name) || strings.ContainsAny(strings.Join(values, ""), "\r\n\x00") {
				t.Errorf("accepted the header %q: %q", name, values)
			}
		}
	})
}
