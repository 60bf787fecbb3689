package api

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net"
	"net/http"
	"os"
	"os/user"
	"path/filepath"
	"runtime"
	"strconv"
	"syscall"
	"time"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/listeners"
	"fleet/node/trust/ops"
)

// Local is the API of the local socket. It exposes this host's view to any user whom the
// socket's file mode admits, and grants no fleet permissions.
type Local interface {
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
	serve func(context.Context, Local) any
}{
	{ops.LocalStatus.Name, func(_ context.Context, l Local) any { return l.LocalStatus() }},
	{ops.LocalWarnings.Name, func(ctx context.Context, l Local) any { return l.LocalWarnings(ctx) }},
	{ops.LocalNodes.Name, func(_ context.Context, l Local) any { return l.LocalNodes() }},
	{ops.LocalTrust.Name, func(_ context.Context, l Local) any { return fleet.GetTrustResult{Trust: l.Trust().Raw()} }},
	{ops.LocalHealth.Name, func(ctx context.Context, l Local) any { return l.Health(ctx) }},
}

const maxLocalConns = 64

// ListenLocal opens the local socket at path, accessible to root and to the group "fleet" if
// it exists. It replaces a stale socket, and returns Conflict if the socket is in use.
func ListenLocal(path string) (net.Listener, error) {
	if err := makeSocketDir(filepath.Dir(path)); err != nil {
		return nil, err
	}
	if err := removeStaleSocket(path); err != nil {
		return nil, err
	}

	l, err := net.Listen("unix", path)
	if errors.Is(err, syscall.EINVAL) && len(path) > 100 {
		return nil, fleet.Errorf(fleet.Invalid, "local socket %s: the path is too long (%d characters; the limit is about 100)",
			path, len(path)).
			WithHint("specify a shorter path with --socket PATH, or use a shorter directory")
	}
	if err != nil {
		return nil, fmt.Errorf("local socket: %w", err)
	}

	mode := fs.FileMode(0o600)
	if giveToFleetGroup(path) {
		mode = 0o660
	}
	if err := os.Chmod(path, mode); err != nil {
		return nil, errors.Join(fmt.Errorf("local socket: %w", err), l.Close())
	}
	return l, nil
}

// removeStaleSocket frees path, unless it is a socket that is in use, or not a socket at all.
func removeStaleSocket(path string) error {
	info, err := os.Lstat(path)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil
	case err != nil:
		return fmt.Errorf("local socket: %w", err)
	case info.Mode().Type() != fs.ModeSocket:
		return fleet.Errorf(fleet.Conflict, "local socket %s: the path exists and is not a socket", path).
			WithHint("specify another path with --socket PATH")
	case socketInUse(path):
		return fleet.Errorf(fleet.Conflict, "local socket %s is in use: an agent is already running", path).
			WithHint("stop it, or give this agent its own data directory and port")
	}

	if err := os.Remove(path); err != nil {
		return fmt.Errorf("stale local socket: %w", err)
	}
	return nil
}

// giveToFleetGroup changes the group of a file to "fleet", and reports whether that succeeded.
func giveToFleetGroup(path string) bool {
	group, err := user.LookupGroup("fleet")
	if err != nil {
		return false
	}
	gid, err := strconv.Atoi(group.Gid)
	if err != nil {
		return false
	}
	return os.Chown(path, -1, gid) == nil
}

// makeSocketDir creates the directory of the local socket. It rejects a directory in which
// other users could replace the socket.
func makeSocketDir(dir string) error {
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return fmt.Errorf("directory of the local socket: %w", err)
	}
	info, err := os.Stat(dir)
	if err != nil {
		return fmt.Errorf("directory of the local socket: %w", err)
	}

	worldWritable := info.Mode()&0o002 != 0
	sticky := info.Mode()&fs.ModeSticky != 0 // users can then remove only their own files
	if runtime.GOOS != "windows" && worldWritable && !sticky {
		return fleet.Errorf(fleet.Denied, "the local socket's directory %s is world-writable", dir).
			WithHint("run chmod o-w %s, or specify another path with --socket PATH", dir)
	}
	return nil
}

// socketInUse reports whether a process is listening on the socket at path.
func socketInUse(path string) bool {
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	conn, err := new(net.Dialer).DialContext(ctx, "unix", path)
	if err != nil {
		return false
	}
	_ = conn.Close()
	return true
}

// ServeLocal serves the local socket until ctx is done. It closes l.
func ServeLocal(ctx context.Context, l net.Listener, local Local, log *slog.Logger) error {
	splices := &splicer{ctx: ctx, dial: local.Splice, slots: make(chan struct{}, maxSplices), log: log}
	defer splices.open.Wait()

	mux := http.NewServeMux()
	mux.HandleFunc("POST "+pathOf(client.SpliceName), splices.serve)
	for _, r := range localRoutes {
		serve := func(w http.ResponseWriter, req *http.Request) { writeLocal(w, r.serve(req.Context(), local)) }
		mux.HandleFunc("GET "+pathOf(r.name), serve)
		mux.HandleFunc("POST "+pathOf(r.name), serve)
	}
	serveDebug(mux, local)
	serveLeave(mux, local)
	mux.HandleFunc("/", func(w http.ResponseWriter, r *http.Request) {
		writeError(w, fleet.Errorf(fleet.NotFound, "the local socket has no %.80q", r.URL.Path).Because(fleet.UnknownOperation).
			WithHint("fleet-wide operations require an operator credential"))
	})

	server := &http.Server{
		Handler:           refuseBrowsers(mux),
		ReadHeaderTimeout: preambleTimeout,
		ReadTimeout:       preambleTimeout,
		WriteTimeout:      writeTimeout,
		IdleTimeout:       preambleTimeout,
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
			writeError(w, fleet.Errorf(fleet.Denied, "the local socket rejects requests from web pages and for other host names"))
			return
		}
		next.ServeHTTP(w, r)
	})
}

func writeLocal(w http.ResponseWriter, v any) {
	if err := respondJSON(w, v); err != nil {
		writeError(w, err)
	}
}
