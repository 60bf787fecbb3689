package browser

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/url"
	"syscall"
	"time"

	"fleet/node/lib/errno"
)

// A Callback waits on loopback for the redirect that ends a login.
type Callback struct {
	Query <-chan url.Values // receives the first redirect with the expected state parameter

	server  *http.Server
	done    chan struct{}
	outcome string // set before done is closed
}

// Listen serves a redirect URL, which must be on loopback. Requests without the state are
// rejected and change nothing. The caller must call Close.
func Listen(redirectURL, state string) (*Callback, error) {
	u, err := url.Parse(redirectURL)
	if err != nil {
		return nil, err
	}
	listeners, err := listen(u.Hostname(), u.Port())
	if err != nil {
		return nil, err
	}

	queries := make(chan url.Values, 1)
	c := &Callback{Query: queries, done: make(chan struct{})}
	serve := func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "text/plain; charset=utf-8")
		w.Header().Set("X-Content-Type-Options", "nosniff")
		w.Header().Set("Cache-Control", "no-store")
		if r.URL.Path != cmp.Or(u.Path, "/") || r.URL.Query().Get("state") != state {
			http.Error(w, "This is not the login that fleet is waiting for on this port. Paste the address of this page into your terminal, "+
				"or use the newest link there.", http.StatusBadRequest)
			return
		}

		select {
		case queries <- r.URL.Query():
		default: // the page was reloaded
		}

		// Hold the response until Close provides the outcome of the login.
		select {
		case <-c.done:
			fmt.Fprintln(w, c.outcome)
		case <-r.Context().Done():
		}
	}

	c.server = &http.Server{
		Handler:           http.HandlerFunc(serve),
		ReadHeaderTimeout: 10 * time.Second,
		ErrorLog:          log.New(io.Discard, "", 0),
	}
	c.server.SetKeepAlivesEnabled(false)
	for _, l := range listeners {
		go c.server.Serve(l) //nolint:errcheck // it ends with Close
	}
	return c, nil
}

// listen opens both addresses of localhost, because a browser may choose either.
func listen(host, port string) ([]net.Listener, error) {
	if host != "localhost" {
		if !net.ParseIP(host).IsLoopback() {
			return nil, fmt.Errorf("%.80q is not a loopback address", host)
		}
		l, err := net.Listen("tcp", net.JoinHostPort(host, port))
		return []net.Listener{l}, err
	}

	v4, err := listen("127.0.0.1", port)
	if err != nil {
		return nil, err
	}
	switch v6, err := listen("::1", port); {
	case err == nil:
		return append(v4, v6...), nil
	case errno.Is(err, syscall.EADDRINUSE):
		return nil, errors.Join(err, v4[0].Close())
	}
	return v4, nil // this machine has no IPv6
}

// Close shows the outcome in the browser that is waiting, and stops listening.
func (c *Callback) Close(outcome string) {
	c.outcome = outcome
	close(c.done)
	ctx, cancel := context.WithTimeout(context.Background(), time.Second) // a browser's unused connections would block Shutdown
	defer cancel()
	if c.server.Shutdown(ctx) != nil {
		_ = c.server.Close() // the listeners are closed already
	}
}
