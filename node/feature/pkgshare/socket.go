package pkgshare

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/bounded"
	"fleet/node/lib/rmtree"
	"fleet/node/lib/sleep"
	"fleet/node/peer/rpc"
	"fleet/node/protocol/patchwire"
)

// Fetch sends a request to a peer. The caller closes the answer.
type Fetch func(ctx context.Context, peer patchwire.Peer, req Request) (io.ReadCloser, error)

// ErrUnreachable reports that a peer did not answer within the time for retries.
var ErrUnreachable = errors.New("no answer")

type socketRequest struct {
	Peer    patchwire.Peer
	Request Request
}

const (
	maxMessage = 4 << 10
	retryTime  = 30 * time.Second // lets either agent restart
)

// Listen forwards the requests of one command's patch process, until stop is called.
// The socket's directory must be private.
func (a *Agent) Listen(socket string, ticket []byte) (stop func() error, err error) {
	return Listen(socket, func(ctx context.Context, peer patchwire.Peer, req Request, w io.Writer) error {
		return a.fetch(ctx, peer.ID(), rpc.PackageHead{Ticket: ticket, Package: req.Package, Digest: req.Digest}, w)
	})
}

// Serve writes the answer to a request.
type Serve func(context.Context, patchwire.Peer, Request, io.Writer) error

// Listen is like Agent.Listen, with a function that writes the answers.
func Listen(socket string, serve Serve) (stop func() error, err error) {
	if err := rmtree.All(socket); err != nil {
		return nil, err
	}
	l, err := net.Listen("unix", socket)
	if err != nil {
		return nil, err
	}

	s := &http.Server{ReadHeaderTimeout: time.Minute, Handler: http.HandlerFunc(serve.handle)}
	go s.Serve(l) //nolint:errcheck // the patch process reports a socket that does not answer
	return s.Close, nil
}

// handle answers one request on the socket.
func (serve Serve) handle(w http.ResponseWriter, r *http.Request) {
	var req socketRequest
	answer := &startedWriter{w: w}
	err := json.NewDecoder(bounded.Reader(r.Body, maxMessage)).Decode(&req)
	if err == nil {
		err = serve(r.Context(), req.Peer, req.Request, answer)
	}
	if err == nil {
		return
	}

	if answer.started {
		panic(http.ErrAbortHandler) // a truncated answer must not look complete
	}
	switch fleet.KindOf(err) {
	case fleet.Throttled, fleet.Unavailable, fleet.Unknown:
		http.Error(w, err.Error(), http.StatusServiceUnavailable) // the client retries
	default:
		http.Error(w, err.Error(), http.StatusBadGateway)
	}
}

type startedWriter struct {
	w       io.Writer
	started bool
}

func (s *startedWriter) Write(b []byte) (int, error) {
	s.started = true
	return s.w.Write(b)
}

// Dial returns a Fetch that uses the socket of Listen, and retries temporary errors.
func Dial(socket string) Fetch {
	dial := func(ctx context.Context, _, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "unix", socket)
	}
	client := &http.Client{Transport: &http.Transport{DisableKeepAlives: true, DialContext: dial}}

	return func(ctx context.Context, peer patchwire.Peer, req Request) (io.ReadCloser, error) {
		deadline := time.Now().Add(retryTime)
		for {
			answer, temporary, err := post(ctx, client, socketRequest{Peer: peer, Request: req})
			if !temporary {
				return answer, err
			}
			if time.Now().After(deadline) || !sleep.For(ctx, time.Second) {
				return nil, fmt.Errorf("%w: %w", ErrUnreachable, err)
			}
		}
	}
}

func post(ctx context.Context, client *http.Client, req socketRequest) (answer io.ReadCloser, temporary bool, err error) {
	body, err := json.Marshal(req)
	if err != nil {
		return nil, false, err
	}
	r, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://agent/", bytes.NewReader(body))
	if err != nil {
		return nil, false, err
	}

	response, err := client.Do(r)
	if err != nil {
		return nil, true, err // the agent may be restarting
	}
	if response.StatusCode == http.StatusOK {
		return response.Body, false, nil
	}

	text, readErr := bounded.Excerpt(response.Body, maxMessage)
	failure := errors.New(string(bytes.TrimSpace(text)))
	temporary = response.StatusCode == http.StatusServiceUnavailable
	return nil, temporary, errors.Join(failure, readErr, response.Body.Close())
}
