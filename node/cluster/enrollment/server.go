package enrollment

// This file is the server side of the join protocol. A connection carries one request (a hello) and
// one response (an answer). Every host serves it, but only voters issue certificates. The other hosts
// respond with the addresses of the quorum members.
//
// The client needs no certificate, so the protocol also serves hosts that have lost contact with the
// fleet. A hello can exchange trust.json (the signed list of voters), announce a voter's new address,
// request a test connection, or ask where another agent with the same identity runs.

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"net"
	"net/netip"
	"sync"
	"time"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/quota"
	"fleet/node/lib/wire"
	"fleet/node/transport"
)

const (
	serverDeadline = 20 * time.Second // timeout for a whole enrollment
	maxEnrolments  = 64               // concurrent enrollments per server
	maxFromOne     = 32               // concurrent enrollments per source address or IPv6 /64
	// maxSkew is the maximum clock skew between quorum members.
	maxSkew = 60 * time.Second
	// RecordValidity is the lifetime of a node record, which is reissued with the certificate.
	RecordValidity = identity.AgentValidity
)

// ServerConfig configures a Server.
type ServerConfig struct {
	// Peers lists the quorum members and their addresses.
	Peers func() []Peer

	// Enrol commits a verified join request and returns the host's row. It is nil on hosts outside
	// the quorum, which only redirect to the quorum.
	Enrol func(ctx context.Context, request []byte) (*fleet.Node, error)

	// Rejoin returns the row of an enrolled host, or an error if it was removed. It is nil on
	// hosts outside the quorum.
	Rejoin func(ctx context.Context, request []byte) (*fleet.Node, error)

	// OnRecord, if set, receives a voter's node record. It must verify the record, because the
	// sender is unauthenticated.
	OnRecord func(record []byte)

	// SwapTrust adopts a trust.json if it is newer, and returns the one that the host then has.
	SwapTrust func(raw []byte) []byte

	// Twins, if set, returns the other hosts with the same name as node.
	Twins func(node *fleet.Node) []fleet.NodeID

	// Activation, if set, returns an activation, or nil if it does not exist.
	Activation func(fleet.ActivationID) *fleet.Activation

	// Issuing returns this host's issuing key. It fails with Unavailable while the host is not a voter.
	Issuing func() (*Issuing, error)

	// Reaches, if set, tests a TCP connection. It is called only with the requester's own address.
	Reaches func(ctx context.Context, addr string) error

	// Locate returns the address of a host if it answers a call. Instance identifies this run of the agent.
	Locate   func(context.Context, fleet.NodeID) string
	Instance string

	// Note records a refused join in the audit trail; nil records none.
	Note func(fleet.Activity)

	Now       func() time.Time // this host's clock
	FleetTime func() time.Time // clock to compare log timestamps with; defaults to Now
	Logger    *slog.Logger
}

// Server handles join requests.
type Server struct {
	cfg       ServerConfig
	enrolling *quota.Slots[netip.Addr] // keyed by transport.SourceOf
	calling   *quota.Slots[netip.Addr] // see callBack
}

// NewServer returns a Server. Call Serve to start it.
func NewServer(cfg ServerConfig) *Server {
	if cfg.FleetTime == nil {
		cfg.FleetTime = cfg.Now
	}
	return &Server{
		cfg:       cfg,
		enrolling: quota.NewSlots[netip.Addr](maxEnrolments, maxFromOne),
		calling:   quota.NewSlots[netip.Addr](maxCallBacks, 1),
	}
}

// Serve answers the connections of l until ctx is done or l is closed.
func (s *Server) Serve(ctx context.Context, l net.Listener) error {
	ctx, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	defer wg.Wait()
	defer cancel()
	stop := context.AfterFunc(ctx, func() { l.Close() }) //nolint:errcheck // Accept reports it
	defer stop()

	for {
		conn, err := l.Accept()
		if err != nil {
			if ctx.Err() != nil || errors.Is(err, net.ErrClosed) {
				return nil
			}
			return err
		}

		source := transport.SourceOf(conn.RemoteAddr())
		if !s.enrolling.Acquire(source) { // over the limit; the client tries another host
			conn.Close() //nolint:errcheck // the connection is being rejected
			continue
		}
		wg.Go(func() {
			defer s.enrolling.Release(source)
			defer conn.Close() //nolint:errcheck // the answer was written or its error logged
			s.serveConn(ctx, conn)
		})
	}
}

// serveConn reads the one request of a connection, and sends the response.
func (s *Server) serveConn(ctx context.Context, conn net.Conn) {
	ctx, cancel := context.WithTimeout(ctx, serverDeadline)
	defer cancel()
	stop := context.AfterFunc(ctx, func() { conn.Close() }) //nolint:errcheck // ends the reads below
	defer stop()

	var h hello
	if err := wire.ReadMessage(conn, MaxMessage, &h); err != nil {
		if !errors.Is(err, io.EOF) {
			s.cfg.Logger.Debug("cannot read join request", "addr", conn.RemoteAddr().String(), "err", err)
		}
		return
	}

	a := s.buildAnswer(ctx, conn.RemoteAddr(), &h)
	if err := writeMessage(conn, a); err != nil {
		s.cfg.Logger.Debug("cannot send join response", "addr", conn.RemoteAddr().String(), "err", err)
	}
}

// buildAnswer acts on each optional part of a hello. If it refuses a join or rejoin, it still
// serves the other parts.
func (s *Server) buildAnswer(ctx context.Context, client net.Addr, h *hello) *answer {
	var ownTrust []byte // only for a client that sent its own trust.json
	if len(h.Trust) > 0 && s.cfg.SwapTrust != nil {
		ownTrust = s.cfg.SwapTrust(h.Trust)
	}
	if len(h.Record) > 0 && s.cfg.OnRecord != nil {
		s.cfg.OnRecord(h.Record)
	}

	a, err := s.handle(ctx, h)
	if err != nil {
		s.cfg.Logger.Warn("join refused", "addr", client.String(), "err", err)
		a = refusal(err)
		s.noteRefusal(client.String(), h, a)
		if a.Code == fleet.CodeNodeRemoved {
			a.Trust = s.trust()
		}
	}
	if a.Trust == nil {
		a.Trust = ownTrust
	}

	if h.CallBack != 0 { // the port for a test connection
		a.CallBack = s.callBack(ctx, client, h.CallBack)
	}
	if len(h.Locate) > 0 {
		a.Located = s.locate(ctx, h.Locate)
	}

	a.Version = 1
	a.Instance = s.cfg.Instance
	a.Time = s.cfg.Now().UnixNano()
	a.Observed = client.String()
	return a
}

// trust returns the fleet's trust.json, or nil if it is unavailable. A removed host needs it
// to learn that it is no longer a voter.
func (s *Server) trust() []byte {
	if s.cfg.Issuing == nil {
		return nil
	}
	issuing, err := s.cfg.Issuing()
	if err != nil {
		return nil
	}
	return issuing.Trust
}

// refusal converts an error to a response. It exposes the message of a fleet.Error, but hides
// internal errors.
func refusal(err error) *answer {
	var e *fleet.Error
	if !errors.As(err, &e) {
		return &answer{Kind: uint8(fleet.Other), Message: "the host could not process this request; see its log for details"}
	}
	a := &answer{Kind: uint8(e.Kind), Code: e.Code, Message: e.Message, Hint: fleet.HintOf(err)}
	if a.Message == "" { // an empty message would mean success
		a.Message = e.Kind.String()
	}
	return a
}
