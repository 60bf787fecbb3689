package enrollment

import (
	"context"
	"fmt"
	"net"
	"strconv"
	"syscall"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/errno"
	"fleet/node/lib/wire"
	"fleet/node/transport"
)

// A host that cannot join, or is unreachable, can ask a running host to connect back to it.
// The caller is unauthenticated, so this must not be abusable: the server connects only to the
// request's source address, sends no data, and limits concurrent attempts.
const (
	callBackTime = 3 * time.Second
	maxCallBacks = 8    // concurrent callbacks; at most one per address or IPv6 /64
	minCallBack  = 1024 // lower ports belong to other services

	callBackOpen     = "open"
	callBackRefused  = "refused"
	callBackTimedOut = "silent"
	callBackBusy     = "busy"
)

// callBack tries to connect to a port on the request's source address.
func (s *Server) callBack(ctx context.Context, from net.Addr, port uint16) string {
	host, _, err := net.SplitHostPort(from.String())
	if err != nil || port < minCallBack || s.cfg.Reaches == nil {
		return callBackBusy
	}
	source := transport.SourceOf(from)
	if !s.calling.Acquire(source) {
		return callBackBusy
	}
	defer s.calling.Release(source)

	ctx, cancel := context.WithTimeout(ctx, callBackTime)
	defer cancel()
	err = s.cfg.Reaches(ctx, net.JoinHostPort(host, strconv.Itoa(int(port))))
	switch {
	case err == nil:
		return callBackOpen
	case errno.Is(err, syscall.ECONNREFUSED):
		return callBackRefused
	}
	return callBackTimedOut
}

// ProbeOptions configures Probe.
type ProbeOptions struct {
	Address  string // "host:port" of an enrolled host
	CallBack uint16 // local port that the other host should connect back to; 0 skips the test
	Now      func() time.Time
	Dial     transport.DialFunc // nil uses the default dialer
}

// ProbeResult is an enrolled host's response. It is untrusted, and may come from any fleet.
type ProbeResult struct {
	Fleet    fleet.ID
	Root     fleet.PublicKey // root key of the responding host's fleet
	Node     fleet.NodeID
	Role     fleet.Role
	NotAfter time.Time     // the end date of its certificate
	Observed string        // this host's address as seen by the remote host
	Offset   time.Duration // the remote clock minus this host's
	Took     time.Duration // time to connect and complete the handshake, excluding the callback

	// CallBack is nil if the host connected back. Its kind is Unavailable if that failed, and
	// Throttled if the host did not try.
	CallBack error
}

// Probe fetches an enrolled host's identity and time, and tests whether it can connect back to
// this one.
func Probe(ctx context.Context, o ProbeOptions) (*ProbeResult, error) {
	if o.Now == nil {
		o.Now = time.Now
	}
	ctx, cancel := context.WithTimeout(ctx, joinTimeout)
	defer cancel()

	began := o.Now()
	conn, root, err := transport.DialAny(ctx, o.Dial, o.Address, o.Now)
	if err != nil {
		return nil, err
	}
	handshake := o.Now().Sub(began)
	defer conn.Close() //nolint:errcheck // the response was read, or an earlier error is returned
	deadline, _ := ctx.Deadline()
	if err := conn.SetDeadline(deadline); err != nil {
		return nil, err
	}

	sent := o.Now()
	if err := writeMessage(conn, &hello{Version: 1, CallBack: o.CallBack}); err != nil {
		return nil, fmt.Errorf("send probe to %s: %w", o.Address, err)
	}
	var a answer
	if err := wire.ReadMessage(conn, maxAnswer, &a); err != nil {
		return nil, fmt.Errorf("read probe response from %s: %w", o.Address, err)
	}
	roundTrip := o.Now().Sub(sent)

	r := &ProbeResult{
		Fleet:    conn.Peer.Fleet,
		Root:     root,
		Node:     conn.Peer.Node,
		Role:     conn.Peer.Role,
		NotAfter: conn.Peer.NotAfter,
		Observed: a.Observed,
		Took:     handshake,

		// The server reads its clock after the callback, near the end of the round trip.
		Offset: time.Unix(0, a.Time).Sub(sent.Round(0)) - roundTrip,
	}
	if o.CallBack == 0 {
		return r, nil
	}

	switch a.CallBack {
	case callBackOpen:
	case callBackRefused:
		r.CallBack = fleet.Errorf(fleet.Unavailable, "the connection was refused")
	case callBackTimedOut:
		r.CallBack = fleet.Errorf(fleet.Unavailable, "the connection timed out after %s", callBackTime)
	default:
		r.CallBack = fleet.Errorf(fleet.Throttled, "the remote host did not attempt the connection")
	}
	return r, nil
}
