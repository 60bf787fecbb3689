package paramendpoint

import (
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"os/user"
	"strings"
	"testing"
	"time"
)

// Requests from browsers, proxies and port forwards are rejected before any parameter is read.
func TestRefused(t *testing.T) {
	d := &Endpoint{address: "127.0.0.1:779"}
	for name, c := range map[string]struct {
		change func(r *http.Request)
		who    caller
		ok     bool
	}{
		"an SDK":             {nil, caller{uid: 5}, true},
		"by name":            {func(r *http.Request) { r.Host = "localhost:779" }, caller{}, true},
		"the socket":         {func(r *http.Request) { r.Host = "x"; r.Header.Del("Authorization") }, caller{local: true}, true},
		"GET":                {func(r *http.Request) { r.Method = http.MethodGet }, caller{}, false},
		"no target":          {func(r *http.Request) { r.Header.Del("X-Amz-Target") }, caller{}, false},
		"no signature":       {func(r *http.Request) { r.Header.Del("Authorization") }, caller{}, false},
		"another host":       {func(r *http.Request) { r.Host = "other.example:779" }, caller{}, false},
		"a page":             {func(r *http.Request) { r.Header.Set("Origin", "http://127.0.0.1:779") }, caller{}, false},
		"a proxy":            {func(r *http.Request) { r.Header.Set("X-Forwarded-For", "127.0.0.1") }, caller{}, false},
		"an unknown account": {nil, caller{err: errors.New("closed")}, false},
	} {
		r := httptest.NewRequestWithContext(context.Background(), http.MethodPost, "http://127.0.0.1:779/", strings.NewReader("{}"))
		r.Header.Set("X-Amz-Target", "AmazonSSM.GetParameter")
		r.Header.Set("Authorization", "AWS4-HMAC-SHA256 Credential=any")
		if c.change != nil {
			c.change(r)
		}
		if err := d.checkRequest(r, c.who); (err == nil) != c.ok {
			t.Errorf("%s: %v; want it served: %v", name, err, c.ok)
		}
	}
}

// tickingHost has a clock that advances on every reading.
type tickingHost struct {
	Host
	now time.Time
}

func (h *tickingHost) Now() time.Time {
	h.now = h.now.Add(time.Millisecond)
	return h.now
}

func TestNewAccount(t *testing.T) {
	u, err := user.Current()
	if err == nil && u.Uid == "0" {
		u, err = user.Lookup("nobody") // root is never looked up
	}
	if err != nil {
		t.Skip(err)
	}
	d := New(&tickingHost{}, "", "")
	missing := account{at: d.host.Now()}
	d.accounts[u.Username] = missing
	if d.isAccount(u.Username, "54321", "other") || d.accounts[u.Username] != missing {
		t.Error("another account was accepted or caused a lookup")
	}
	if !d.isAccount(u.Username, u.Uid, u.Username) {
		t.Error("an account created after the last lookup is denied")
	}
	if d.isAccount(u.Username, "54321", u.Username) {
		t.Error("the name was accepted with another UID")
	}
	before := d.accounts[u.Username]
	if d.isAccount(u.Username, "54321", u.Username) || d.accounts[u.Username] != before {
		t.Error("a repeated request was accepted or caused another lookup")
	}
}

func (*tickingHost) Left() bool { return false }

func TestDenialFromCache(t *testing.T) {
	host := &tickingHost{now: time.Now()}
	d := New(host, "", "")
	d.cache.current = &cacheEntry{At: host.now.Add(-3 * time.Minute).UnixNano()}
	d.cache.failed, d.cache.inFlight = host.now, make(chan struct{}) // the voters do not answer
	if d.refreshDue(retryEvery) || !d.refreshDue(refreshEvery) {
		t.Error("without a denial, the cache is not refreshed at the normal interval")
	}
	ctx := context.WithValue(t.Context(), callerKey{}, caller{local: true})
	r := httptest.NewRequestWithContext(ctx, http.MethodPost, "/", strings.NewReader(`{"Name": "/db/pw"}`))
	r.Header.Set("X-Amz-Target", target+"GetParameter")
	w := httptest.NewRecorder()
	d.ServeHTTP(w, r)
	if body := w.Body.String(); !strings.Contains(body, "AccessDenied") || !strings.Contains(body, "cached answer from 3m0s ago") {
		t.Errorf("answer: %s", body)
	}
	if !d.refreshDue(retryEvery) {
		t.Error("no early refresh after a denial")
	}
	if host.now = host.now.Add(retryFor); d.refreshDue(retryEvery) {
		t.Error("early refreshes do not end")
	}
}
