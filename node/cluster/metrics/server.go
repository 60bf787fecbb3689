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
	"fleet/node/spec/warning"
	"fleet/raftfsm/state"
)

// Host is the host whose figures are shown.
type Host interface {
	LocalStatus() fleet.LocalStatus
	Health(ctx context.Context) fleet.Health // whether the fleet can decide, as this host sees it
	Decided() *state.Store                   // nil on a host that is not of the quorum
	Leads() bool
	Backups() []backup.Kept                // by this voter
	Heard(node fleet.NodeID) presence.Seen // by this voter
	Live(seen presence.Seen) bool          // was heard of lately
	Compliance() *Compliance               // nil unless this voter leads and has evaluated it
	Log(component string) *slog.Logger
}

// Server is the part of a host that answers Prometheus and load balancers.
type Server struct {
	Host
	addr   string
	unread atomic.Pointer[fleet.Warning] // nil unless the address cannot be had
}

// New makes the part, which listens on addr.
func New(host Host, addr string) *Server { return &Server{Host: host, addr: addr} }

// Warnings says that nobody can read the metrics.
func (s *Server) Warnings() []fleet.Warning {
	if w := s.unread.Load(); w != nil {
		return []fleet.Warning{*w}
	}
	return nil
}

const (
	// answerTime bounds one answer: Prometheus waits for ten seconds.
	answerTime = 8 * time.Second

	// again is how long after an error the address is tried again.
	again = 30 * time.Second
)

// Run answers until ctx is done. A port that is taken is no reason for a host to stop.
func (s *Server) Run(ctx context.Context) error {
	sink, err := collect()
	if err != nil {
		return err
	}
	log := s.Log("metrics")
	for {
		err := serve(ctx, s.addr, sink, s, log)
		if ctx.Err() != nil {
			return nil
		}
		if s.unread.Swap(new(warning.MetricsNotServed.With(err))) == nil {
			log.Error("nobody can read the metrics; it is tried again", "err", err)
		}
		if !sleep.For(ctx, again) {
			return nil
		}
		s.unread.Store(nil)
	}
}

// source is what the answers are made of.
type source interface {
	Gauges(ctx context.Context) []Gauge
	Health(ctx context.Context) fleet.Health
}

// serve answers GET /metrics and GET /health until ctx is done. It changes nothing
// and asks nobody who he is: the address says who gets there.
func serve(ctx context.Context, addr string, sink *Sink, from source, log *slog.Logger) error {
	l, err := new(net.ListenConfig).Listen(ctx, "tcp", addr)
	if err != nil {
		return fmt.Errorf("metrics: %w", err)
	}
	server := &http.Server{
		Handler: handler(sink, from), ReadTimeout: answerTime, WriteTimeout: 2 * answerTime, IdleTimeout: time.Minute, MaxHeaderBytes: 8 << 10,
		ErrorLog: slog.NewLogLogger(log.Handler(), slog.LevelDebug),
	}
	closed := make(chan struct{})
	stop := context.AfterFunc(ctx, func() {
		defer close(closed)
		_ = server.Close() // nothing here is worth waiting for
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
		ctx, cancel := context.WithTimeout(r.Context(), answerTime)
		defer cancel()
		w.Header().Set("Content-Type", "text/plain; version=0.0.4; charset=utf-8")
		_ = sink.write(w, from.Gauges(ctx)) // the client may be gone
	})
	mux.HandleFunc("GET /health", func(w http.ResponseWriter, r *http.Request) {
		ctx, cancel := context.WithTimeout(r.Context(), answerTime)
		defer cancel()
		h := from.Health(ctx)
		if h.Status == fleet.HealthCritical {
			w.WriteHeader(http.StatusServiceUnavailable)
		}
		_, _ = fmt.Fprintf(w, "%s: %s\n", h.Status, h.Message)
	})
	return mux
}
