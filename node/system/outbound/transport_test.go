package outbound

import (
	"bytes"
	"compress/gzip"
	"context"
	"encoding/pem"
	"errors"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"fleet/node/lib/testcheck"
)

func fetch(t *testing.T, r Request) (string, error) {
	var got bytes.Buffer
	r.Insecure = true
	err := Fetch(t.Context(), r, &got)
	return got.String(), err
}

func serve(t *testing.T, h http.HandlerFunc) *httptest.Server {
	s := httptest.NewServer(h)
	t.Cleanup(s.Close)
	return s
}

// serveTLS starts a server and makes its certificate the host's only CA, in the returned file.
func serveTLS(t *testing.T, h http.HandlerFunc) (*httptest.Server, string) {
	if runtime.GOOS != "linux" {
		t.Skip("SSL_CERT_FILE is read on Linux only")
	}
	s := httptest.NewUnstartedServer(h)
	s.Config.ErrorLog = log.New(io.Discard, "", 0)
	s.StartTLS()
	t.Cleanup(s.Close)
	bundle := filepath.Join(t.TempDir(), "ca.pem")
	testcheck.NoError(t, os.WriteFile(bundle, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: s.Certificate().Raw}), 0o600))
	t.Setenv("SSL_CERT_FILE", bundle)
	t.Setenv("SSL_CERT_DIR", t.TempDir())
	return s, bundle
}

// echoPassword follows ?to=, and otherwise answers with the password that it received.
func echoPassword(w http.ResponseWriter, r *http.Request) {
	if to := r.URL.Query().Get("to"); to != "" {
		http.Redirect(w, r, to, http.StatusFound)
		return
	}
	_, password, _ := r.BasicAuth()
	io.WriteString(w, "password="+password)
}

func TestPasswordAfterRedirect(t *testing.T) {
	secure, _ := serveTLS(t, echoPassword)
	plain, other := serve(t, echoPassword), serve(t, echoPassword)
	for _, test := range []struct{ name, from, to, want string }{
		{"same server", secure.URL, secure.URL, "password=p"},
		{"http to https", plain.URL, secure.URL, "password=p"},
		{"https to http", secure.URL, plain.URL, "password="},
		{"another port", plain.URL, other.URL, "password="},
	} {
		if got, err := fetch(t, Request{URL: test.from + "/?to=" + test.to, User: "u", Password: "p"}); got != test.want || err != nil {
			t.Errorf("%s: got %q, %v, want %q", test.name, got, err, test.want)
		}
	}
	origin, _ := url.Parse("https://files.example/a")
	for target, want := range map[string]bool{
		"https://FILES.example:443/b": true, "http://files.example/a": false, "http://files.example:443/a": false,
		"https://cdn.files.example/a": false, "https://other.example/a": false,
	} {
		if u, _ := url.Parse(target); sharesCredentials(origin, u) != want {
			t.Errorf("credentials for %s: want %v", target, want)
		}
	}
}

func TestContentEncodingIsKept(t *testing.T) {
	var archive bytes.Buffer
	z := gzip.NewWriter(&archive)
	io.WriteString(z, "a tar file")
	z.Close()
	s := serve(t, func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Encoding", "gzip")
		w.Write(archive.Bytes())
	})
	got, err := fetch(t, Request{URL: s.URL + "/a.tar.gz"})
	if got != archive.String() || err != nil {
		t.Errorf("got %q, %v, want %q", got, err, archive.String())
	}
	if _, err := exec.LookPath("curl"); err == nil {
		if want, err := exec.Command("curl", "-q", "-s", "--noproxy", "*", s.URL+"/a.tar.gz").Output(); got != string(want) || err != nil {
			t.Errorf("got %q, curl saves %q, %v", got, want, err)
		}
	}
}

func TestTrustedCAsAreReread(t *testing.T) {
	s, bundle := serveTLS(t, echoPassword)
	ca, _ := os.ReadFile(bundle)
	for _, content := range [][]byte{nil, ca, nil} {
		testcheck.NoError(t, os.WriteFile(bundle, content, 0o600))
		_, err := fetch(t, Request{URL: s.URL})
		if trusted := content != nil; trusted != (err == nil) || !trusted && !strings.Contains(err.Error(), "unknown authority") {
			t.Errorf("CA installed: %v, got %v", trusted, err)
		}
	}
}

func TestProxyOnLoopback(t *testing.T) {
	secure, _ := serveTLS(t, echoPassword)
	proxy := serve(t, func(w http.ResponseWriter, r *http.Request) {
		if r.Method != http.MethodConnect {
			echoPassword(w, r)
			return
		}
		server, err := net.Dial("tcp", secure.Listener.Addr().String())
		if err != nil {
			t.Error(err)
			return
		}
		defer server.Close()
		client, _, _ := http.NewResponseController(w).Hijack()
		defer client.Close()
		io.WriteString(client, "HTTP/1.1 200 OK\r\n\r\n")
		go io.Copy(server, client)
		io.Copy(client, server)
	})
	proxyFor = func(*http.Request) (*url.URL, error) { return url.Parse(proxy.URL) }
	t.Cleanup(func() { proxyFor = http.ProxyFromEnvironment })
	// The proxy answers for every name itself; example.com is in httptest's certificate.
	for _, u := range []string{"http://example.com/", "https://example.com/"} {
		if got, err := fetch(t, Request{URL: u, Password: "p"}); got != "password=p" || err != nil {
			t.Errorf("%s: got %q, %v", u, got, err)
		}
	}
	if got, err := fetch(t, Request{URL: "http://example.com/?to=" + proxy.URL}); err == nil || !strings.Contains(err.Error(), "does not name") {
		t.Errorf("redirect to loopback through the proxy: got %q, %v", got, err)
	}
}

func TestRetries(t *testing.T) {
	for _, test := range []struct {
		status, failures, requests int
		want                       string // substring of the error
	}{
		{503, 3, 4, ""}, {429, 1, 2, ""}, {503, 99, 4, "503 Service Unavailable, after 4 attempts"}, {404, 99, 1, "404"},
	} {
		var requests atomic.Int32
		s := serve(t, func(w http.ResponseWriter, _ *http.Request) {
			if int(requests.Add(1)) <= test.failures {
				w.Header().Set("Retry-After", "0")
				http.Error(w, "error page", test.status)
				return
			}
			io.WriteString(w, "data")
		})
		got, err := fetch(t, Request{URL: s.URL})
		if int(requests.Load()) != test.requests || (err == nil) != (test.want == "") || err == nil && got != "data" ||
			err != nil && !strings.Contains(err.Error(), test.want) {
			t.Errorf("%+v: got %q, %v after %d requests", test, got, err, requests.Load())
		}
	}
	for header, least := range map[string]time.Duration{
		"": 2 * time.Second, "soon": 2 * time.Second, "7": 7 * time.Second, "4000000000": maxRetryDelay, "Fri, 31 Dec 2100 23:59:59 GMT": maxRetryDelay,
		"Fri, 31 Dec 9999 23:59:59 GMT": maxRetryDelay,
	} {
		if got := retryDelay(2, header); got < least || got > min(least+least/4, maxRetryDelay) {
			t.Errorf("Retry-After %q: waits %s, want about %s", header, got, least)
		}
	}
	s := serve(t, func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Retry-After", "30")
		w.WriteHeader(http.StatusServiceUnavailable)
	})
	ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
	defer cancel()
	if err := Fetch(ctx, Request{URL: s.URL, Insecure: true}, io.Discard); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("the wait ignores the context: %v", err)
	}
}
