// Package localsocket answers requests from the machine itself, such as fleet status and fleet
// leave, on a Unix socket or a named pipe.
package localsocket

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"runtime"
	"syscall"
	"time"

	"fleet/node/agent/departure"
	"fleet/node/agent/fleetview"
	"fleet/node/agent/heartbeat"
	"fleet/node/agent/hoststatus"
	"fleet/node/agent/self"
	"fleet/node/agent/voter"
	"fleet/node/api/localapi"
	"fleet/node/cluster/rootrecovery"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/lifecycle"
	"fleet/node/lib/logging"
	"fleet/node/peer/rpc"
	"fleet/node/peer/splice"
	"fleet/node/system/adminpipe"
)

// noUnixSockets is WSAEAFNOSUPPORT: Windows before 2018, and Wine.
const noUnixSockets = syscall.Errno(10047)

// Config lists what a Server needs.
type Config struct {
	Self       *self.Host
	View       *fleetview.View
	Voter      voter.Current
	Status     *hoststatus.Reporter
	Heartbeats *heartbeat.Sender
	Departure  *departure.Departure

	Life     *lifecycle.Life
	RPC      *rpc.Client // uses the agent identity
	Splices  *splice.Splicer
	NextRoot *rootrecovery.Replacement

	Started time.Time       // when the agent started
	Version string          // of the binary
	Socket  string          // path of the socket; "" opens none
	Levels  *logging.Levels // nil if the log levels cannot be changed
	Logger  *slog.Logger
}

// Server answers the requests that package localapi receives.
type Server struct {
	cfg Config
}

// New returns a Server.
func New(cfg Config) *Server {
	return &Server{cfg: cfg}
}

// Listen opens the local socket.
func (s *Server) Listen() error {
	if s.cfg.Socket == "" {
		return nil
	}
	if err := os.MkdirAll(filepath.Dir(s.cfg.Socket), 0o755); err != nil {
		return fmt.Errorf("open local socket: %w", err)
	}

	pipe, err := adminpipe.Listen(s.cfg.Socket)
	hasPipe := err == nil
	if hasPipe {
		s.cfg.Life.Run("local pipe", func(ctx context.Context) error { return localapi.Serve(ctx, pipe, s, s.Log("api")) })
	} else if !errors.Is(err, errors.ErrUnsupported) {
		s.cfg.Logger.Warn("cannot create the named pipe for administrators", "err", err)
	}

	l, err := localapi.Listen(s.cfg.Socket)
	if runtime.GOOS == "windows" && errors.Is(err, noUnixSockets) {
		s.cfg.Logger.Info("this version of Windows has no Unix sockets: only administrators can query the agent locally")
		return nil
	}
	if err != nil && hasPipe { // after a crash, Windows may refuse to open or remove the socket's file
		s.cfg.Logger.Warn("cannot open the local socket: only administrators can query the agent locally", "err", err)
		return nil
	}
	if err != nil {
		return err
	}

	s.cfg.Life.Run("local socket", func(ctx context.Context) error {
		return localapi.Serve(ctx, l, s, s.Log("api"))
	})
	return nil
}

// LocalStatus returns the status that this host serves on its local socket.
func (s *Server) LocalStatus() fleet.LocalStatus { return s.cfg.Status.LocalStatus() }

// LocalWarnings returns the warnings of this host.
func (s *Server) LocalWarnings(ctx context.Context) fleet.WarningList {
	return s.cfg.Status.LocalWarnings(ctx)
}

// LocalNodes returns this host's cached list of the fleet's nodes.
func (s *Server) LocalNodes() fleet.LocalNodes { return s.cfg.Status.LocalNodes() }

// Health probes every voter and returns the health of the quorum.
func (s *Server) Health(ctx context.Context) fleet.Health { return s.cfg.Heartbeats.Health(ctx) }

// Leave permanently removes this host from the fleet.
func (s *Server) Leave(ctx context.Context, req fleet.LeaveRequest) (result *fleet.LeaveResult, done func(), err error) {
	return s.cfg.Departure.Leave(ctx, req)
}

// Trust is the newest trust.json that the host has.
func (s *Server) Trust() *identity.Trust { return s.cfg.Self.Trust() }

// Log returns the logger for a component.
func (s *Server) Log(component string) *slog.Logger { return s.cfg.Self.Log(component) }

// Version returns the version of the binary.
func (s *Server) Version() string { return s.cfg.Version }

// Started returns when the agent started.
func (s *Server) Started() time.Time { return s.cfg.Started }

// Levels returns the adjustable log levels, or nil if the caller manages the logger.
func (s *Server) Levels() *logging.Levels { return s.cfg.Levels }

// Splice opens a connection to a quorum member's port for an operator on this host.
func (s *Server) Splice(ctx context.Context) (net.Conn, error) { return s.cfg.Splices.Open(ctx) }
