package localapi

import (
	"context"
	"log/slog"
	"net"
	"net/http"
	"strings"
	"sync"
	"time"

	"fleet/node/api/client"
	"fleet/node/api/respond"
	"fleet/node/fleet"
	"fleet/node/transport"
)

// On a host outside the quorum, an operator can reach a quorum member through the local
// socket: POST /v1/Splice with "Upgrade: fleet-splice" returns 101, after which bytes are
// forwarded in both directions. The tunnel carries fleet-api end to end: the client verifies
// the quorum member's certificate, and the quorum member verifies the operator's proof, which
// is bound to their TLS connection. This host vouches for no identity and sees only sizes and
// timing, though it can drop or delay traffic.

const (
	// maxSplices reserves half of the local socket's connections for status requests.
	maxSplices = maxLocalConns / 2

	spliceDialTimeout = 10 * time.Second
)

// splicer serves the splices of one local socket.
type splicer struct {
	ctx   context.Context // closes all splices when done
	dial  func(context.Context) (net.Conn, error)
	slots chan struct{}
	open  sync.WaitGroup
	log   *slog.Logger
}

func (s *splicer) serve(w http.ResponseWriter, r *http.Request) {
	if !strings.EqualFold(r.Header.Get("Upgrade"), client.SpliceProtocol) || r.ContentLength != 0 {
		respond.Error(w, fleet.Errorf(fleet.Invalid, "%s requires a connection upgrade to %s",
			client.SpliceName, client.SpliceProtocol))
		return
	}

	select {
	case s.slots <- struct{}{}:
		defer func() { <-s.slots }()
	default:
		respond.Error(w, fleet.Errorf(fleet.Throttled, "%d operators are already connected through this host's agent", maxSplices).
			WithHint("wait until one of them disconnects"))
		return
	}
	s.open.Add(1) // http.Server does not wait for hijacked connections
	defer s.open.Done()

	// Dial before hijacking, so that a failure can still be an HTTP error.
	ctx, cancel := context.WithTimeout(s.ctx, spliceDialTimeout)
	quorum, err := s.dial(ctx)
	cancel()
	if err != nil {
		respond.Error(w, err)
		return
	}
	defer quorum.Close() //nolint:errcheck // both peers see the connection close

	conn, buffered, err := http.NewResponseController(w).Hijack()
	if err != nil {
		respond.Error(w, err)
		return
	}
	defer conn.Close() //nolint:errcheck // both peers see the connection close

	tunnel, ok := respond.AcceptTunnel(conn, buffered.Reader)
	if !ok {
		return // the client disconnected
	}
	s.log.Debug("forwarding an operator connection to a quorum member", "addr", quorum.RemoteAddr())
	transport.Splice(s.ctx, tunnel, quorum, transport.SpliceIdle)
}
