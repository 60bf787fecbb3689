package metrics

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"sync/atomic"
	"time"

	"fleet/node/cluster/backup"
	"fleet/node/fleet"
	"fleet/node/lib/sleep"
	"fleet/node/peer/presence"
	"fleet/node/spec/findingspec"
	"fleet/node/spec/warning"
	"fleet/raftfsm/state"
)

// Host is the host whose metrics are served.
type Host interface {
	LocalStatus() fleet.LocalStatus
	LocalWarnings(ctx context.Context) fleet.WarningList
	Certificates() map[string]time.Time      // when each expires
	Health(ctx context.Context) fleet.Health // quorum health as seen from this host
	CommittedState() *state.Store            // nil on hosts outside the quorum
	Leads() bool
	Backups() []backup.Status              // this voter's scheduled backups
	Heard(node fleet.NodeID) presence.Seen // the last heartbeat that this voter received
	Live(seen presence.Seen) bool          // whether the last heartbeat is recent
	Compliance() *findingspec.Evaluation   // nil unless this voter leads and has evaluated it
	Log(component string) *slog.Logger
}

// Server serves metrics for Prometheus and health checks for load balancers.
type Server struct {
	Host
	addr          string
	listenWarning atomic.Pointer[fleet.Warning] // set while the server cannot listen on addr
}

// New returns a Server that will listen on addr.
func New(host Host, addr string) *Server { return &Server{Host: host, addr: addr} }

// Warnings reports a failure to serve the metrics.
func (s *Server) Warnings() []fleet.Warning {
	if w := s.listenWarning.Load(); w != nil {
		return []fleet.Warning{*w}
	}
	return nil
}

const (
	// requestTimeout is below Prometheus' scrape timeout of ten seconds.
	requestTimeout = 8 * time.Second

	// listenRetry is the delay before listening again after an error.
	listenRetry = 30 * time.Second
)

// Run serves until ctx is done. It retries errors such as a port in use, rather than stopping
// the agent.
func (s *Server) Run(ctx context.Context) error {
	sink, err := installGlobalSink()
	if err != nil {
		return err
	}

	log := s.Log("metrics")
	var logged string // the last error, which is not logged again
	for {
		err := serve(ctx, s.addr, sink, s, log)
		if ctx.Err() != nil {
			return nil
		}

		notServed := warning.MetricsNotServed.With(err)
		s.listenWarning.Store(&notServed)
		if err.Error() != logged {
			logged = err.Error()
			log.Error("cannot serve metrics; retrying", "err", err)
		}
		if !sleep.For(ctx, listenRetry) {
			return nil
		}
		s.listenWarning.Store(nil)
	}
}

// source provides the data for the responses.
type source interface {
	Gauges(ctx context.Context) []Gauge
	Health(ctx context.Context) fleet.Health
	LocalWarnings(ctx context.Context) fleet.WarningList
}

// serve handles GET /metrics, /health and /health/strict until ctx is done. All are read-only and
// unauthenticated; only the listen address restricts access.
func serve(ctx context.Context, addr string, sink *Sink, from source, log *slog.Logger) error {
	l, err := new(net.ListenConfig).Listen(ctx, "tcp", addr)
	if err != nil {
		return fmt.Errorf("metrics: %w", err)
	}

	server := &http.Server{
		Handler:        handler(sink, from),
		ReadTimeout:    requestTimeout,
		WriteTimeout:   2 * requestTimeout,
		IdleTimeout:    time.Minute,
		MaxHeaderBytes: 8 << 10,
		ErrorLog:       slog.NewLogLogger(log.Handler(), slog.LevelDebug),
	}

	closed := make(chan struct{})
	stop := context.AfterFunc(ctx, func() {
		defer close(closed)
		_ = server.Close() // scrapes need no graceful shutdown
	})
	err = server.Serve(l)
	if !stop() {
		<-closed
	}

	if errors.Is(err, http.ErrServerClosed) {
		return nil
	}
	return fmt.Errorf("metrics: %w", err)
}

func handler(sink *Sink, from source) http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("GET /metrics", func(w http.ResponseWriter, r *http.Request) {
		ctx, cancel := context.WithTimeout(r.Context(), requestTimeout)
		defer cancel()
		w.Header().Set("Content-Type", "text/plain; version=0.0.4; charset=utf-8")
		_ = sink.write(w, from.Gauges(ctx)) // the client may be gone
	})
	mux.HandleFunc("GET /health", healthHandler(from, false))
	mux.HandleFunc("GET /health/strict", healthHandler(from, true))
	return mux
}

// healthHandler serves a health check. If strict is set, any warning fails it.
func healthHandler(from source, strict bool) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		ctx, cancel := context.WithTimeout(r.Context(), requestTimeout)
		defer cancel()

		var warnings []fleet.Warning
		if strict {
			warnings = from.LocalWarnings(ctx).Warnings
		}
		h := from.Health(ctx).Strict(warnings)

		w.Header().Set("Content-Type", "text/plain; charset=utf-8")
		if h.Status == fleet.HealthCritical || len(warnings) > 0 {
			w.WriteHeader(http.StatusServiceUnavailable)
		}
		_, _ = fmt.Fprintf(w, "%s: %s\n", h.Status, h.Message)
	}
}
