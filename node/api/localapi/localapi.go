// Package localapi serves the agent's local socket.
//
// Any user whom the socket's file mode admits can read this host's status, and open a tunnel to a
// quorum member. Debugging, leaving the fleet and requests signed by the root key also require
// root or the agent's user. The socket grants no fleet permissions.
package localapi

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"strconv"
	"time"

	"fleet/node/api/client"
	"fleet/node/api/respond"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/listeners"
	"fleet/node/lib/wire"
	"fleet/node/trust/ops"
)

// Agent is the running agent, as the local socket exposes it.
type Agent interface {
	LocalStatus() fleet.LocalStatus
	LocalWarnings(context.Context) fleet.WarningList
	LocalNodes() fleet.LocalNodes
	Trust() *identity.Trust
	Health(context.Context) fleet.Health
	Debug // for root only

	// Leave removes the host from the fleet, and requires root. done stops the agent.
	Leave(context.Context, fleet.LeaveRequest) (result *fleet.LeaveResult, done func(), err error)

	// Splice connects to the port of a host that this host has verified as a quorum member. See splice.go.
	Splice(ctx context.Context) (net.Conn, error)
}

// localRoutes lists the status endpoints of the local socket.
var localRoutes = []struct {
	name  string
	serve func(context.Context, Agent) any
}{
	{ops.LocalStatus.Name, func(_ context.Context, l Agent) any { return l.LocalStatus() }},
	{ops.LocalWarnings.Name, func(ctx context.Context, l Agent) any { return l.LocalWarnings(ctx) }},
	{ops.LocalNodes.Name, func(_ context.Context, l Agent) any { return l.LocalNodes() }},
	{ops.LocalTrust.Name, func(_ context.Context, l Agent) any { return fleet.GetTrustResult{Trust: l.Trust().Raw()} }},
	{ops.LocalHealth.Name, func(ctx context.Context, l Agent) any { return l.Health(ctx) }},
}

// StatusOperations returns the names of the operations that any user of the socket can call.
func StatusOperations() (names []string) {
	for _, r := range localRoutes {
		names = append(names, r.name)
	}
	return names
}

func pathOf(operation string) string { return client.PathPrefix + operation }

const (
	maxLocalConns = 64

	readTimeout  = 5 * time.Second
	writeTimeout = time.Minute
)

// Serve serves the local socket until ctx is done. It closes l.
func Serve(ctx context.Context, l net.Listener, local Agent, log *slog.Logger) error {
	splices := &splicer{ctx: ctx, dial: local.Splice, slots: make(chan struct{}, maxSplices), log: log}
	defer splices.open.Wait()

	mux := http.NewServeMux()
	mux.HandleFunc("POST "+pathOf(client.SpliceName), splices.serve)
	for _, r := range localRoutes {
		serve := func(w http.ResponseWriter, req *http.Request) { writeLocal(w, r.serve(req.Context(), local)) }
		mux.HandleFunc("GET "+pathOf(r.name), serve)
		mux.HandleFunc("POST "+pathOf(r.name), serve)
	}
	registerDebugRoutes(mux, local)
	registerLeaveRoute(mux, local)
	mux.HandleFunc("/", func(w http.ResponseWriter, r *http.Request) {
		respond.Error(w, fleet.Errorf(fleet.NotFound, "the local socket has no %.80q", r.URL.Path).Because(fleet.UnknownOperation).
			WithHint("fleet-wide operations require an operator credential"))
	})

	server := &http.Server{
		Handler:           refuseBrowsers(mux),
		ReadHeaderTimeout: readTimeout,
		ReadTimeout:       readTimeout,
		WriteTimeout:      writeTimeout,
		IdleTimeout:       readTimeout,
		MaxHeaderBytes:    4 << 10,
		ErrorLog:          slog.NewLogLogger(log.Handler(), slog.LevelDebug),
		ConnContext:       withConn,
	}

	closed := make(chan struct{})
	stop := context.AfterFunc(ctx, func() {
		defer close(closed)
		_ = server.Close() // local requests need no graceful shutdown
	})
	err := server.Serve(listeners.Limit(l, maxLocalConns))
	if !stop() {
		<-closed // Close has started, and may still be closing connections
	}
	if errors.Is(err, http.ErrServerClosed) {
		return nil
	}
	return fmt.Errorf("serve the local socket: %w", err)
}

// refuseBrowsers rejects requests that could come from a web page.
func refuseBrowsers(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Host != client.LocalHost || r.Header.Get("Origin") != "" || r.Header.Get("Referer") != "" {
			respond.Error(w, fleet.Errorf(fleet.Denied, "the local socket rejects requests from web pages and for other host names"))
			return
		}
		next.ServeHTTP(w, r)
	})
}

func writeLocal(w http.ResponseWriter, v any) {
	if err := respondJSON(w, v); err != nil {
		respond.Error(w, err)
	}
}

const maxLocalRequest = 16 << 10

// readLocal reads the request of a local route.
func readLocal(w http.ResponseWriter, r *http.Request, req any) error {
	b, err := io.ReadAll(http.MaxBytesReader(w, r.Body, maxLocalRequest))
	if err != nil {
		return fleet.Errorf(fleet.TooLarge, "read request: %w", err)
	}
	if err := wire.StrictJSON(b, req); err != nil {
		return fleet.Errorf(fleet.Invalid, "request: %w", err)
	}
	return nil
}

func respondJSON(w http.ResponseWriter, v any) error {
	b, err := json.Marshal(v)
	if err != nil {
		return fmt.Errorf("encode response: %w", err)
	}
	w.Header().Set("Content-Type", "application/json")
	w.Header().Set("Content-Length", strconv.Itoa(len(b))) // marks the response as complete even if the connection then drops
	_, _ = w.Write(b)                                      // nothing to do if the client has disconnected
	return nil
}
