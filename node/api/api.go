// Package api is the door for operators: one table of operations (routes.go),
// served over connections of the protocol fleet-api, and a second, small door
// for whoever may open the local socket.
//
// A connection begins with a preamble: the operator proves a key, bound to
// this TLS connection, and hears the fleet's time. HTTP/1.1 follows, POST
// /v1/<Operation> with JSON both ways. Reads are covered by the connection's
// proof; a mutation carries a proof of its own, which travels on into the log.
//
// Invariants: nothing of HTTP is parsed before the preamble is proved; every
// request is authorised anew, so that a right that ends, ends on open
// connections too, and a stream asks again at every heartbeat; bodies,
// connections, times and answers are bounded in one wrapper and nowhere else;
// an error without a kind is logged and its text stays here. The package
// decides nothing: mutations are package control's.
//
// HTTP/1.1 and not HTTP/2, because one connection is one operator's command
// line: multiplexing would only add a second layer of flow control to it.
package api

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"sync"
	"time"

	"fleet/node/cluster/audit"
	"fleet/node/cluster/control"
	"fleet/node/command/derive"
	"fleet/node/command/runcmd"
	"fleet/node/feature/facts"
	"fleet/node/feature/inventory"
	"fleet/node/fleet"
	"fleet/node/lib/listeners"
	"fleet/node/lib/quota"
	"fleet/node/peer/presence"
	"fleet/node/peer/rpc"
	"fleet/node/transport"
	"fleet/node/trust/ops"
	"fleet/raftfsm/state"
)

// Control is what the operations need of package control.
type Control interface {
	// Mutate decides a signed request and gives the operation's answer in
	// JSON. It verifies the proof and the operator's rights itself.
	Mutate(ctx context.Context, operation string, body, proof []byte) ([]byte, error)

	// Read gives a state that covers every write acknowledged before the call,
	// or with stale what this host has.
	Read(ctx context.Context, stale bool) (*state.Store, error)

	// WriteState writes a snapshot of what Read gives, for a reader of the given feature level.
	WriteState(ctx context.Context, stale bool, level uint32, to io.Writer) error

	// Presence merges what the voters have heard. It must return within
	// seconds also when voters do not answer.
	Presence(ctx context.Context) map[fleet.NodeID]presence.Seen

	// History is the rows of a command that are sealed.
	History(ctx context.Context, cmd *fleet.Command) ([]fleet.Invocation, error)

	// Detail is nil when the invocation has no details.
	Detail(ctx context.Context, cmd *fleet.Command, inv *fleet.Invocation) (*runcmd.Detail, error)

	// Blob finds content; host is who made it. The caller closes it.
	Blob(ctx context.Context, host fleet.NodeID, digest fleet.Digest) (io.ReadCloser, error)

	// ReadOutput asks a host for what a running command has written. An error of
	// kind NotFound says that its release cannot tell.
	ReadOutput(ctx context.Context, host fleet.NodeID, req *rpc.ReadOutputRequest) (*rpc.ReadOutputResponse, error)

	// HasProgram reports whether a program is on this host, KeepProgram takes one
	// and brings it to as many voters as is due, which it counts.
	HasProgram(d fleet.Digest) bool
	KeepProgram(ctx context.Context, d fleet.Digest, size int64, body io.Reader) (copies int, err error)

	Quorum(ctx context.Context) (control.QuorumView, error)
	Candidate(ctx context.Context, node fleet.NodeID, newIssuer bool) ([]byte, error)
	CandidateWarnings(ctx context.Context, node fleet.NodeID) []fleet.Warning
	Eligible(ctx context.Context) ([]fleet.NodeID, error)
}

// Notes is audit.Notes.
type Notes interface {
	Add(a fleet.Activity)
	Wait(ctx context.Context)
}

const (
	defaultMaxConns = 256
	maxBody         = 1 << 20
	preambleTimeout = 5 * time.Second
	shutdownTimeout = 3 * time.Second

	readHeaderTimeout = 10 * time.Second
	readTimeout       = 30 * time.Second
	writeTimeout      = time.Minute
	idleTimeout       = 2 * time.Minute

	// readTime and mutateTime bound the work on one request.
	readTime   = 20 * time.Second
	mutateTime = 30 * time.Second
	// membershipTime is for ChangeQuorum, which waits for logs to be copied.
	membershipTime = 2 * time.Minute
)

// Config is what the operators' door needs.
type Config struct {
	// Prefetch copies details that are about to be read to this host; it may be nil.
	Prefetch func(ctx context.Context, details []fleet.Digest)

	Self    fleet.NodeID // this quorum host
	Version string       // of the program
	Control Control
	RPC     *rpc.Client // calls hosts as this quorum host

	// Warnings is what the host itself knows to be wrong with the quorum; nil
	// for nothing.
	Warnings func() []fleet.Warning

	// Backups asks the voters how they stand with the schedules of backups; who is
	// missing did not answer. It must return within seconds.
	Backups func(ctx context.Context) map[fleet.NodeID]*rpc.BackupsResponse

	// OpenSecret opens the sealed value of a parameter.
	OpenSecret func(name string, sealed []byte) ([]byte, error)

	// Reach opens a connection to the port of a host, for a session.
	Reach func(ctx context.Context, node fleet.NodeID, source string) (net.Conn, error)

	// Sessions lists the session summaries of all voters.
	Sessions func(ctx context.Context, req *fleet.ListSessionSummariesRequest) (*fleet.ListSessionSummariesResult, error)

	Facts *facts.Facts // what hosts say of themselves; nil where nobody keeps it

	// Collect has a host look anew, and returns what it then says once Facts has it.
	Collect func(ctx context.Context, node fleet.NodeID) (*inventory.Signed, error)

	// Catalog returns the active associations.
	Catalog func(ctx context.Context) (*derive.Catalog, error)

	// Runs asks a host for its recent runs of an association.
	Runs func(ctx context.Context, node fleet.NodeID, name string) (*rpc.RunsResponse, error)

	// Recording writes what was recorded of a session, sealed to its auditors.
	Recording func(ctx context.Context, id fleet.CommandID, to io.Writer) error

	// Trail is this voter's copy of the audit trail.
	Trail *audit.Store

	// Notes takes activities that have no log entry of their own; nil discards them.
	Notes Notes

	// CheckAudit has one voter check its trail.
	CheckAudit func(ctx context.Context, voter fleet.NodeID, req *rpc.CheckAuditRequest) (*rpc.CheckAuditResponse, error)

	// TestSink has the leader send a test event, and returns the leader.
	TestSink func(ctx context.Context, name, eventID string) (fleet.NodeID, error)

	SignOn SignOn // serves guests; nil rejects them

	// AskFrom is told to clients; 0 is nothing.
	AskFrom int

	// MaxConns bounds the connections of operators; 0 is 256.
	MaxConns int

	// OperatorRate is what one operator may ask for; zero is 200 a second, and
	// 400 at once after a rest.
	OperatorRate quota.Rate

	// Lost is how long after its last heartbeat a host counts as lost; 0 is
	// three heartbeats of the default interval.
	Lost time.Duration

	// Heartbeat is how often a stream says that it lives; 0 is 5 s.
	Heartbeat time.Duration

	Now       func() time.Time // this host's clock
	FleetTime func() time.Time // what signed requests and stamps are compared with; nil is Now
	Logger    *slog.Logger
}

// Server serves operators.
type Server struct {
	cfg      Config
	mux      *http.ServeMux
	quota    *quota.Limiter[fleet.KeyID]
	leases   *quota.Limiter[fleet.KeyID] // by parent; in addition to quota
	noted    *quota.Limiter[fleet.KeyID] // refusals that are logged
	backups  chan struct{}               // a token for each backup that is being written
	refusals *transport.RefusalLog
	listing  listingPresence

	guests     *quota.Places[netip.Addr]
	guestRates *quota.Limiter[netip.Addr]

	mu   sync.Mutex // guards open
	open map[*provedConn]struct{}
}

// NewServer makes a server; Serve starts it.
func NewServer(cfg Config) *Server {
	cfg.Lost = cmp.Or(cfg.Lost, 3*presence.DefaultInterval)
	cfg.MaxConns = cmp.Or(cfg.MaxConns, defaultMaxConns)
	cfg.OperatorRate = cmp.Or(cfg.OperatorRate, operatorRate)
	if cfg.FleetTime == nil {
		cfg.FleetTime = cfg.Now
	}
	cfg.Heartbeat = cmp.Or(cfg.Heartbeat, 5*time.Second)
	s := &Server{
		cfg: cfg, mux: http.NewServeMux(), backups: make(chan struct{}, maxBackups), refusals: transport.NewRefusalLog(cfg.Logger),
		leases: quota.New[fleet.KeyID](leaseRate(cfg.OperatorRate), maxOperators),
		noted:  quota.New[fleet.KeyID](refusalRate, maxOperators),
		quota:  quota.New[fleet.KeyID](cfg.OperatorRate, maxOperators), open: map[*provedConn]struct{}{},
		guests: quota.NewPlaces[netip.Addr](maxGuests, maxGuestsOfAddress), guestRates: quota.New[netip.Addr](guestRate, maxOperators),
	}
	for _, r := range routes {
		op, _ := ops.Lookup(r.name) // a test holds that every route is in the table
		s.mux.Handle("POST "+pathOf(r.name), s.wrap(op, r))
	}
	s.mux.Handle("/", http.HandlerFunc(s.notFound))
	return s
}

// Serve accepts connections of l, which must be TLS, until ctx is done, and
// returns when all have ended. It closes l.
func (s *Server) Serve(ctx context.Context, l net.Listener) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	proved := listeners.NewQueue(l.Addr(), 0)
	server := &http.Server{
		Handler:           s.mux,
		ReadHeaderTimeout: readHeaderTimeout,
		ReadTimeout:       readTimeout,
		WriteTimeout:      writeTimeout,
		IdleTimeout:       idleTimeout,
		MaxHeaderBytes:    16 << 10,
		BaseContext:       func(net.Listener) context.Context { return ctx },
		ConnContext: func(ctx context.Context, c net.Conn) context.Context {
			return context.WithValue(ctx, callerKey{}, c.(*provedConn).caller)
		},
		ErrorLog: slog.NewLogLogger(s.cfg.Logger.Handler(), slog.LevelDebug),
	}
	var parts sync.WaitGroup
	parts.Go(func() {
		// It ends with ErrServerClosed or with the queue.
		if err := server.Serve(proved); !errors.Is(err, http.ErrServerClosed) && !errors.Is(err, net.ErrClosed) {
			s.cfg.Logger.Error("api stopped", "err", err)
		}
	})
	parts.Go(func() { s.endConnections(ctx) })
	stop := context.AfterFunc(ctx, func() { _ = l.Close() })
	err := s.accept(ctx, l, proved, &parts)
	if ctx.Err() != nil || errors.Is(err, net.ErrClosed) {
		err = nil // whoever closed l knows why
	}
	cancel() // ends streams and preambles
	stop()
	_ = l.Close()      // it may be closed already
	_ = proved.Close() // it has no error
	within, done := context.WithTimeout(context.WithoutCancel(ctx), shutdownTimeout)
	defer done()
	if server.Shutdown(within) != nil {
		_ = server.Close() // the requests had their time
	}
	parts.Wait()
	return err
}

// accept runs a preamble for each connection, at most MaxConns of them open at
// a time; one more is closed, because a queue would only make its client wait
// for a timeout. Who has not proved yet who he is counts by his address.
func (s *Server) accept(ctx context.Context, l net.Listener, proved *listeners.Queue, parts *sync.WaitGroup) error {
	slots := make(chan struct{}, s.cfg.MaxConns)
	strangers := quota.NewPlaces[netip.Addr](s.cfg.MaxConns, max(1, s.cfg.MaxConns/strangerConns))
	for {
		conn, err := l.Accept()
		if err != nil {
			return fmt.Errorf("accept: %w", err)
		}
		source := transport.SourceOf(conn.RemoteAddr())
		if !strangers.Enter(source) {
			s.refuse(conn, fleet.Errorf(fleet.Throttled, "too many from its address have not said who they are"))
			continue
		}
		select {
		case slots <- struct{}{}:
		default:
			s.refuse(conn, fleet.Errorf(fleet.Throttled, "too many operators are connected"))
			strangers.Leave(source)
			continue
		}
		release := sync.OnceFunc(func() { <-slots })
		parts.Go(func() {
			pc := &provedConn{Conn: conn}
			pc.release = func() { s.untrack(pc); release() }
			err := s.prove(ctx, pc)
			strangers.Leave(source)
			if err != nil {
				s.refuse(pc, err)
				return
			}
			if pc.caller.operator == "" || !proved.Offer(ctx, pc) { // a guest has been served
				_ = pc.Close()
			}
		})
	}
}

// refuse closes a connection and logs why.
func (s *Server) refuse(conn net.Conn, why error) {
	s.refusals.Connection(time.Now(), conn.RemoteAddr(), transport.API, why)
	_ = conn.Close() // nothing is kept or sent any more, and why is the error that counts
}

// caller is who proved the connection.
type caller struct {
	operator fleet.OperatorName
	key      fleet.KeyID
	limited  bool               // when the connection was opened
	parent   fleet.OperatorName // of a lease
	payer    fleet.KeyID        // whose quota it uses: its own, its parent's, or its person's
	person   bool               // it is a login, or a lease that a login asked for
}

type callerKey struct{}

// provedConn is a connection past its preamble.
type provedConn struct {
	net.Conn
	caller  caller // set when the connection gets its place
	release func()
}

// Close closes the connection and frees its place.
func (c *provedConn) Close() error {
	err := c.Conn.Close()
	c.release()
	return err
}

// tlsConn is what the preamble needs of a connection (*transport.Conn has it).
type tlsConn interface {
	net.Conn
	ConnectionState() tls.ConnectionState
}
