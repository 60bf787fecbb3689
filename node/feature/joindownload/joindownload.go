// Package joindownload serves the fleet binary to a host that has only curl and a join script.
//
// The host requests /ACTIVATION/SHA256 over HTTPS on fleet's port. The premise is that its script
// contains the digest, so the host need not trust the voter, and never sends it the token. Binaries
// are not secret either: the activation's ID only keeps strangers from using a voter's bandwidth.
//
// Nothing is stored for this. A voter sends its own binary, the one from before its last upgrade,
// or one that it relays from a host, which may have another architecture.
package joindownload

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"net"
	"net/http"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/quota"
	"fleet/node/peer/presence"
	"fleet/node/peer/rpc"
	"fleet/node/transport"
	"fleet/raftfsm/state"
)

const (
	maxDownloads     = 12
	maxPerActivation = 8
	maxRelayAttempts = 3
	maxHeaderBytes   = 4 << 10
	requestTimeout   = 5 * time.Second
)

// Voter is the quorum member that a Server runs on.
type Voter interface {
	Listener(p transport.Proto) net.Listener
	Read(ctx context.Context) (*state.Store, error)
	Stamp() time.Time
	Presence(ctx context.Context) map[fleet.NodeID]presence.Seen
	Live(seen presence.Seen) bool
	RPC() *rpc.Client
	Log(component string) *slog.Logger
}

// Binaries opens the binaries on the voter's own disk.
type Binaries interface {
	// OpenInstalled fails with fleet.NotFound if no binary has the digest.
	OpenInstalled(digest fleet.Digest) (io.ReadCloser, error)
}

// Server is the part that serves downloads.
type Server struct {
	voter     Voter
	local     Binaries
	log       *slog.Logger
	downloads *quota.Slots[fleet.ActivationID]
}

// New returns the Server of a voter.
func New(voter Voter, local Binaries) *Server {
	return &Server{
		voter:     voter,
		local:     local,
		log:       voter.Log("join"),
		downloads: quota.NewSlots[fleet.ActivationID](maxDownloads, maxPerActivation),
	}
}

// Run serves downloads until ctx is done.
func (s *Server) Run(ctx context.Context) error {
	routes := http.NewServeMux()
	routes.HandleFunc("GET /{activation}/{digest}", s.serve)
	server := &http.Server{
		Handler:        routes,
		MaxHeaderBytes: maxHeaderBytes,
		ReadTimeout:    requestTimeout,
		WriteTimeout:   fleet.BinaryTime(fleet.MaxBinary),
		ErrorLog:       slog.NewLogLogger(s.log.Handler(), slog.LevelDebug),
	}
	server.SetKeepAlivesEnabled(false)

	stop := context.AfterFunc(ctx, func() { _ = server.Close() }) // Serve reports the result
	defer stop()

	err := server.Serve(s.voter.Listener(transport.Download))
	if errors.Is(err, http.ErrServerClosed) || errors.Is(err, net.ErrClosed) {
		return nil
	}
	return err
}

// serve answers a request. A script stops once most voters have answered 403 or 404 for some
// minutes, and retries after anything else.
func (s *Server) serve(w http.ResponseWriter, r *http.Request) {
	activation := fleet.ActivationID(r.PathValue("activation"))
	digest, err := fleet.ParseDigest(r.PathValue("digest"))
	if err != nil {
		w.WriteHeader(http.StatusBadRequest)
		return
	}

	valid, err := s.isValid(r.Context(), activation)
	if err != nil {
		w.WriteHeader(http.StatusServiceUnavailable)
		return
	}
	if !valid {
		w.WriteHeader(http.StatusForbidden)
		return
	}

	if !s.downloads.Acquire(activation) {
		w.WriteHeader(http.StatusTooManyRequests)
		return
	}
	defer s.downloads.Release(activation)

	s.send(w, r, digest)
}

// isValid reports whether an activation exists and has not expired. It needs a quorum, because a
// voter that has just started may not know the activation yet.
func (s *Server) isValid(ctx context.Context, id fleet.ActivationID) (bool, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	store, err := s.voter.Read(ctx)
	if err != nil {
		return false, err
	}

	activation := store.Activation(id)
	return activation != nil && s.voter.Stamp().UnixNano() < activation.Expires, nil
}

func (s *Server) send(w http.ResponseWriter, r *http.Request, digest fleet.Digest) {
	ctx, cancel := context.WithTimeout(r.Context(), fleet.BinaryTime(fleet.MaxBinary))
	defer cancel()

	binary, err := s.local.OpenInstalled(digest)
	if fleet.KindOf(err) == fleet.NotFound {
		binary, err = s.openOnHost(ctx, digest)
	}
	if fleet.KindOf(err) == fleet.NotFound {
		w.WriteHeader(http.StatusNotFound)
		return
	}
	if err != nil {
		s.log.Info("cannot open the binary for a joining host", "addr", r.RemoteAddr, "err", err)
		w.WriteHeader(http.StatusServiceUnavailable)
		return
	}
	defer binary.Close()

	// The script detects an incomplete file by its digest.
	if _, err := io.Copy(w, binary); err != nil {
		s.log.Info("failed to send the binary to a joining host", "addr", r.RemoteAddr, "err", err)
	}
}

// openOnHost streams a binary from an online host that runs it. The order of the map varies, so a
// host that is busy or sends another file does not spoil every retry.
func (s *Server) openOnHost(ctx context.Context, digest fleet.Digest) (io.ReadCloser, error) {
	var failures []error
	for id, seen := range s.voter.Presence(ctx) {
		if seen.Program != digest || !s.voter.Live(seen) {
			continue
		}

		binary, err := rpc.MethodFetchProgram.Call(ctx, s.voter.RPC(), rpc.Agent(id), rpc.BlobHead{Digest: digest}, nil)
		if err == nil {
			return binary, nil
		}
		failures = append(failures, err)
		if len(failures) == maxRelayAttempts {
			break
		}
	}

	if len(failures) == 0 {
		return nil, fleet.Errorf(fleet.NotFound, "no online host runs the binary %s", digest)
	}
	return nil, errors.Join(failures...)
}
