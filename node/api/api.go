// Package api serves the operator API (routes.go) over the fleet-api protocol. It authenticates
// callers, applies quotas and routes requests. The handlers are in one package per subject, such
// as commandapi. Each gets an apicall.Call, whose scope says what the caller may read.
//
// A connection starts with a preamble: the operator proves possession of a key, bound to this
// TLS connection, and receives the fleet time. HTTP/1.1 follows, as POST /v1/<Operation> with
// JSON in both directions. The connection's proof covers reads; each mutation carries its own
// proof, which is stored in the log.
//
// Invariants: no HTTP is parsed before the preamble is verified. Every request is authorized
// again, as is every stream at each heartbeat, so revocation also affects open connections.
// Limits on bodies, connections, durations and responses are enforced in a single wrapper. The
// text of an error without a kind is logged but never sent to the client. Mutations are
// delegated to package statewriter.
//
// The API uses HTTP/1.1 because each connection serves a single CLI invocation, where HTTP/2
// multiplexing would only add a second layer of flow control.
package api

import (
	"cmp"
	"context"
	"errors"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"sync"
	"time"

	"fleet/node/api/apicall"
	"fleet/node/api/associationapi"
	"fleet/node/cluster/audit"
	"fleet/node/cluster/statewriter"
	"fleet/node/command/engine"
	"fleet/node/command/runcmd"
	"fleet/node/feature/advisories"
	"fleet/node/feature/filestore"
	"fleet/node/feature/inventory"
	"fleet/node/feature/inventorydb"
	"fleet/node/feature/notifier"
	"fleet/node/fleet"
	"fleet/node/lib/listeners"
	"fleet/node/lib/quota"
	"fleet/node/peer/presence"
	"fleet/node/peer/rpc"
	"fleet/node/spec/liveness"
	"fleet/node/transport"
	"fleet/node/trust/ops"
	"fleet/raftfsm/state"
)

// StateWriter has the methods of statewriter.Writer that the handlers use.
type StateWriter interface {
	// Mutate commits a signed request and returns the JSON response. It verifies the proof and the
	// operator's permissions itself.
	Mutate(ctx context.Context, operation string, body, proof []byte) ([]byte, error)

	// Preview makes changes to a copy of the state, with the permissions of a principal.
	Preview(ctx context.Context, by fleet.OperatorName, key fleet.KeyID,
		changes []fleet.ProposedChange) (before, after *state.Store, _ error)

	// Read returns a state that includes every write acknowledged before the call, or this host's
	// local state if stale is set.
	Read(ctx context.Context, stale bool) (*state.Store, error)

	// WriteState writes a snapshot of the state that Read returns.
	WriteState(ctx context.Context, stale bool, to io.Writer) error

	// Presence merges the heartbeats that the voters have received. It must return within seconds
	// even if voters are unreachable.
	Presence(ctx context.Context) map[fleet.NodeID]presence.Seen

	// History returns the invocations of an archived command.
	History(ctx context.Context, cmd *fleet.Command) ([]fleet.Invocation, error)

	// Detail returns nil if the invocation has no details.
	Detail(ctx context.Context, cmd *fleet.Command, inv *fleet.Invocation) (*runcmd.Detail, error)

	// Blob opens a blob that host produced. The caller must close it.
	Blob(ctx context.Context, host fleet.NodeID, digest fleet.Digest) (io.ReadCloser, error)

	// ReadOutput fetches the output of a running command from a host.
	ReadOutput(ctx context.Context, host fleet.NodeID, req *rpc.ReadOutputRequest) (*rpc.ReadOutputResponse, error)

	// HasProgram reports whether this host stores a binary. KeepProgram stores one, replicates it
	// to the required number of voters, and returns the number of copies.
	HasProgram(d fleet.Digest) bool
	KeepProgram(ctx context.Context, d fleet.Digest, size int64, body io.Reader) (copies int, err error)

	Quorum(ctx context.Context) (statewriter.QuorumView, error)
	Candidate(ctx context.Context, node fleet.NodeID, newIssuer bool) (*fleet.GetCandidateResult, error)
	Eligible(ctx context.Context) ([]fleet.NodeID, error)
}

const (
	defaultMaxConns = 256
	maxBody         = 1 << 20
	preambleTimeout = 5 * time.Second
	shutdownTimeout = 3 * time.Second

	readHeaderTimeout = 10 * time.Second
	readTimeout       = 30 * time.Second
	idleTimeout       = 2 * time.Minute

	// mutateTime is the timeout for handling one change.
	mutateTime = 30 * time.Second
	// membershipTime is the timeout for ChangeQuorum, which waits for log replication.
	membershipTime = 2 * time.Minute
	// testTime is the timeout for TestNotification, which may wait for a slow sink.
	testTime = 50 * time.Second
)

// Config configures a Server.
type Config struct {
	// Prefetch copies details that are about to be read to this host; it may be nil.
	Prefetch func(ctx context.Context, details []fleet.Digest)

	Self        fleet.NodeID // this quorum member
	Version     string       // version of the running binary
	StateWriter StateWriter
	RPC         *rpc.Client // calls hosts with this host's quorum identity

	// Appoint commits the appointment of an operator that the root key has signed.
	Appoint func(ctx context.Context, request, proof []byte) ([]byte, error)

	// Binary returns the digest of the running binary. It may be nil.
	Binary func() fleet.Digest

	// Address returns the current address of this host. It may be nil.
	Address func() string

	// Warnings returns the quorum problems that this host has detected. It may be nil.
	Warnings func() []fleet.Warning

	// LeaderWarnings returns the problems that the leader has detected, unless this host leads. It may be nil.
	LeaderWarnings func(context.Context) []fleet.Warning

	// Absence is crosscheck.Checker.Absence. It may be nil.
	Absence func(fleet.NodeID) (sinceAnswer time.Duration, recent bool)

	// Backups returns each voter's status for the backup schedules, omitting voters that do not
	// respond. It must return within seconds.
	Backups func(ctx context.Context) map[fleet.NodeID]*rpc.BackupsResponse

	// OpenSecret decrypts a parameter value.
	OpenSecret func(name string, sealed []byte) ([]byte, error)

	// InputKey decrypts the key of a command's sealed input.
	InputKey func(*state.Store, *fleet.Command) ([]byte, error)

	// Reach opens a connection to the port of a host, for a session.
	Reach func(ctx context.Context, node fleet.NodeID, source string) (net.Conn, error)

	// Sessions lists the session summaries of all voters.
	Sessions func(ctx context.Context, req *fleet.ListSessionSummariesRequest) (*fleet.ListSessionSummariesResult, error)

	InventoryDB *inventorydb.DB // host inventory; nil if this host stores none

	Files  *filestore.Store // reads stored files
	Stores *filestore.Registry

	Advisories *advisories.Library

	// Collect makes a host refresh its inventory, and returns the new report once InventoryDB has stored it.
	Collect func(ctx context.Context, node fleet.NodeID) (*inventory.Signed, error)

	// Catalog returns the active associations.
	Catalog func(ctx context.Context) (*engine.Catalog, error)

	// Runs asks a host for its recent runs of an association.
	Runs func(ctx context.Context, node fleet.NodeID, req *rpc.RunsRequest) (*rpc.RunsResponse, error)

	// Recording writes a session's recording, encrypted to its auditors.
	Recording func(ctx context.Context, id fleet.CommandID, to io.Writer) error

	// Trail is this voter's copy of the audit trail.
	Trail *audit.Store

	// Notes records activities that have no log entry of their own; nil discards them.
	Notes apicall.Notes

	// CheckAudit has one voter check its trail.
	CheckAudit func(ctx context.Context, voter fleet.NodeID, req *rpc.CheckAuditRequest) (*rpc.CheckAuditResponse, error)

	// TestSink has every voter send a test event, and returns their results and notes on them.
	TestSink func(ctx context.Context, name string) ([]notifier.VoterTest, []string, error)

	SignOn SignOn // serves guests; nil rejects them

	// AskFrom is the number of target hosts at which clients prompt for confirmation; 0 leaves it
	// to the client.
	AskFrom int

	// MaxConns limits operator connections. The default is 256.
	MaxConns int

	// hostsPage replaces associationapi.DefaultHostsPage, so that a test needs less data to fill a page.
	hostsPage int

	// slotWait replaces maxSlotWait in tests.
	slotWait time.Duration

	// OperatorRate is the request rate limit per operator. The default is 200 per second, with a
	// burst of 400.
	OperatorRate quota.Rate

	// Lost is how long after its last heartbeat a host counts as lost. The default is three
	// default heartbeat intervals.
	Lost time.Duration

	// Heartbeat is the interval between heartbeats on a stream. The default is 5 s.
	Heartbeat time.Duration

	Now       func() time.Time // this host's clock
	FleetTime func() time.Time // clock for checking signed requests and log timestamps; defaults to Now
	Logger    *slog.Logger
}

// Server serves the operator API.
type Server struct {
	cfg      Config
	mux      *http.ServeMux
	handlers *handlers
	voter    *apicall.Voter

	quota          *quota.Limiter[fleet.KeyID]
	leases         *quota.Limiter[fleet.KeyID] // limit shared by all leases of one parent, on top of quota
	queues         map[ops.Quota]*quota.Queue[apicall.SlotHolder]
	refusalLogRate *quota.Limiter[fleet.KeyID] // rate-limits logging of rejected requests
	refusals       *transport.RefusalLog

	guests     *quota.Slots[netip.Addr]
	guestRates *quota.Limiter[netip.Addr]

	mu   sync.Mutex // guards open
	open map[*authConn]struct{}
}

// NewServer returns a Server. Call Serve to start it.
func NewServer(cfg Config) *Server {
	cfg.Lost = cmp.Or(cfg.Lost, 3*liveness.HeartbeatInterval)
	cfg.MaxConns = cmp.Or(cfg.MaxConns, defaultMaxConns)
	cfg.hostsPage = cmp.Or(cfg.hostsPage, associationapi.DefaultHostsPage)
	cfg.slotWait = cmp.Or(cfg.slotWait, maxSlotWait)
	cfg.OperatorRate = cmp.Or(cfg.OperatorRate, operatorRate)
	if cfg.FleetTime == nil {
		cfg.FleetTime = cfg.Now
	}
	cfg.Heartbeat = cmp.Or(cfg.Heartbeat, 5*time.Second)

	s := &Server{
		cfg:            cfg,
		mux:            http.NewServeMux(),
		quota:          quota.New[fleet.KeyID](cfg.OperatorRate, maxOperators),
		leases:         quota.New[fleet.KeyID](leaseRate(cfg.OperatorRate), maxOperators),
		queues:         newQueues(),
		refusalLogRate: quota.New[fleet.KeyID](refusalRate, maxOperators),
		refusals:       transport.NewRefusalLog(cfg.Logger),
		guests:         quota.NewSlots[netip.Addr](maxGuests, maxGuestsOfAddress),
		guestRates:     quota.New[netip.Addr](guestRate, maxOperators),
		open:           map[*authConn]struct{}{},
	}
	s.voter = &apicall.Voter{StateWriter: cfg.StateWriter, Notes: cfg.Notes, Principal: s.principal}
	s.handlers = s.newHandlers()

	for _, r := range s.routes() {
		op, _ := ops.Lookup(r.name) // a test checks that every route has an operation
		s.mux.Handle("POST "+pathOf(r.name), s.wrap(op, r))
	}
	s.mux.Handle("/", http.HandlerFunc(s.notFound))
	return s
}

// Serve accepts TLS connections from l until ctx is done, and returns once all of them are
// closed. It closes l.
func (s *Server) Serve(ctx context.Context, l net.Listener) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	// The HTTP server listens on a queue, so it sees only connections that passed the preamble.
	authenticated := listeners.NewQueue(l.Addr(), 0)
	server := &http.Server{
		Handler:           s.mux,
		ReadHeaderTimeout: readHeaderTimeout,
		ReadTimeout:       readTimeout,
		WriteTimeout:      apicall.WriteTimeout,
		IdleTimeout:       idleTimeout,
		MaxHeaderBytes:    16 << 10,
		BaseContext:       func(net.Listener) context.Context { return ctx },
		ConnContext: func(ctx context.Context, c net.Conn) context.Context {
			return context.WithValue(ctx, callerKey{}, c.(*authConn).caller)
		},
		ErrorLog: slog.NewLogLogger(s.cfg.Logger.Handler(), slog.LevelDebug),
	}

	var parts sync.WaitGroup
	parts.Go(func() {
		// Closing the server or the queue is a normal shutdown.
		if err := server.Serve(authenticated); !errors.Is(err, http.ErrServerClosed) && !errors.Is(err, net.ErrClosed) {
			s.cfg.Logger.Error("API server stopped", "err", err)
		}
	})
	parts.Go(func() { s.closeRevoked(ctx) })

	// Accept takes no context, so interrupt it by closing the listener.
	stop := context.AfterFunc(ctx, func() { _ = l.Close() })
	err := s.accept(ctx, l, authenticated, &parts)
	if ctx.Err() != nil || errors.Is(err, net.ErrClosed) {
		err = nil // l was closed deliberately
	}

	cancel() // ends streams and preambles
	stop()
	_ = l.Close()             // it may be closed already
	_ = authenticated.Close() // never fails

	shutdownCtx, done := context.WithTimeout(context.WithoutCancel(ctx), shutdownTimeout)
	defer done()
	if server.Shutdown(shutdownCtx) != nil {
		_ = server.Close() // the grace period is over
	}
	parts.Wait()
	return err
}
