package api

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/pprof"
	"os"
	"runtime"
	"strconv"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/listeners"
	"fleet/node/lib/logging"
	"fleet/node/lib/wire"
	"fleet/node/system/adminpipe"
)

// Debug has the operations that the local socket restricts to root and the agent's user:
// process inspection, log levels, and requests signed by the root key. They are not served
// anywhere else.
type Debug interface {
	Version() string
	Started() time.Time
	Levels() *logging.Levels // nil if the agent uses an external logger
	Log(component string) *slog.Logger

	// Appoint forwards an operator appointment, signed by the root key, to the quorum.
	Appoint(context.Context, fleet.AppointOperatorRequest) (*fleet.CreateOperatorResult, error)

	ConfirmRootKey(fleet.ConfirmRootKeyRequest) (*fleet.RootKeyConfirmation, error)
}

// debugTime is the timeout for a debug response. It is long because profiles take time to collect.
const debugTime = 5 * time.Minute

const maxLocalRequest = 16 << 10

// debugRoutes lists all debug endpoints.
var debugRoutes = map[string]func(Debug, http.ResponseWriter, *http.Request) error{
	"POST " + pathOf("SetLogLevel"): func(d Debug, w http.ResponseWriter, r *http.Request) error {
		var req fleet.SetLogLevelRequest
		if err := readLocal(w, r, &req); err != nil {
			return err
		}
		if err := setLogLevel(d, req); err != nil {
			return err
		}
		return respondLevels(w, d)
	},
	"POST " + pathOf("AppointOperator"): func(d Debug, w http.ResponseWriter, r *http.Request) error {
		var req fleet.AppointOperatorRequest
		if err := readLocal(w, r, &req); err != nil {
			return err
		}
		result, err := d.Appoint(r.Context(), req)
		if err != nil {
			return err
		}
		return respondJSON(w, result)
	},
	"POST " + pathOf("ConfirmRootKey"): func(d Debug, w http.ResponseWriter, r *http.Request) error {
		var req fleet.ConfirmRootKeyRequest
		if err := readLocal(w, r, &req); err != nil {
			return err
		}
		result, err := d.ConfirmRootKey(req)
		if err != nil {
			return err
		}
		return respondJSON(w, result)
	},
	"GET " + pathOf("LogLevels"): func(d Debug, w http.ResponseWriter, _ *http.Request) error {
		return respondLevels(w, d)
	},
	"GET " + pathOf("RuntimeFacts"): func(d Debug, w http.ResponseWriter, _ *http.Request) error {
		return respondJSON(w, runtimeFacts(d))
	},
	"GET /debug/pprof/{name}": func(_ Debug, w http.ResponseWriter, r *http.Request) error {
		switch name := r.PathValue("name"); name {
		case "profile":
			pprof.Profile(w, r)
		case "trace":
			pprof.Trace(w, r)
		case "heap", "allocs", "goroutine", "block", "mutex", "threadcreate":
			pprof.Handler(name).ServeHTTP(w, r)
		default: // includes cmdline, which must not be exposed
			return fleet.Errorf(fleet.NotFound, "profile %.40q not found", name).
				WithHint("use profile, trace, heap, allocs, goroutine, block, mutex or threadcreate")
		}
		return nil
	},
}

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

// leavingTime is the timeout for Leave, which first stops and reports running commands, and
// may have to wait for a leader election.
const leavingTime = 2 * time.Minute

// serveLeave registers the Leave endpoint, for root and the agent's user. It flushes the
// response before stopping the agent.
func serveLeave(mux *http.ServeMux, l Local) {
	mux.HandleFunc("POST "+pathOf("Leave"), func(w http.ResponseWriter, r *http.Request) {
		done, err := leave(l, w, r)
		if err != nil {
			writeError(w, err)
		}
		_ = http.NewResponseController(w).Flush() // the host has left even if the client has disconnected
		if done != nil {
			done()
		}
	})
}

// leave handles a Leave request. Once the host has left, done is non-nil even if the response
// failed, and the caller must call it to stop the agent.
func leave(l Local, w http.ResponseWriter, r *http.Request) (done func(), err error) {
	if err := onlyOwner(r.Context()); err != nil {
		return nil, err
	}

	var req fleet.LeaveRequest
	if err := readLocal(w, r, &req); err != nil {
		return nil, err
	}
	if err := http.NewResponseController(w).SetWriteDeadline(time.Now().Add(leavingTime)); err != nil {
		return nil, err
	}

	// Continue if the client disconnects, so that the host does not leave only partially.
	ctx, cancel := context.WithTimeout(context.WithoutCancel(r.Context()), leavingTime)
	defer cancel()
	result, done, err := l.Leave(ctx, req)
	if err != nil {
		return nil, err
	}
	return done, respondJSON(w, result)
}

// serveDebug registers the debug endpoints on the local socket.
func serveDebug(mux *http.ServeMux, d Debug) {
	for pattern, serve := range debugRoutes {
		mux.HandleFunc(pattern, func(w http.ResponseWriter, r *http.Request) {
			if err := onlyOwner(r.Context()); err != nil {
				writeError(w, err)
				return
			}
			deadline := time.Now().Add(debugTime)
			if err := http.NewResponseController(w).SetWriteDeadline(deadline); err != nil {
				writeError(w, err)
				return
			}
			if err := serve(d, w, r); err != nil {
				writeError(w, err)
			}
		})
	}
}

type localConnKey struct{}

// withConn stores the connection in ctx, so that handlers can identify the peer.
func withConn(ctx context.Context, c net.Conn) context.Context {
	return context.WithValue(ctx, localConnKey{}, c)
}

// onlyOwner uses the socket's peer credentials to reject everyone but root and the agent's
// user. The socket's group may read the status, but not the agent's memory.
func onlyOwner(ctx context.Context) error {
	conn, _ := ctx.Value(localConnKey{}).(net.Conn)
	if limited, ok := conn.(*listeners.LimitedConn); ok {
		conn = limited.Conn
	}
	if adminpipe.Carries(conn) {
		return nil
	}

	unix, ok := conn.(*net.UnixConn)
	if !ok {
		return fleet.Errorf(fleet.Denied, "this operation is only available on the local socket")
	}
	uid, err := peerUID(unix)
	if err != nil {
		return fleet.Errorf(fleet.Denied, "cannot identify the caller: %w", err)
	}
	if uid != 0 && uid != os.Geteuid() {
		return fleet.Errorf(fleet.Denied, "this operation requires root, but the caller has user ID %d", uid).
			WithHint("run it as root: sudo fleet ...")
	}

	if err := checkPeerNamespace(unix); err != nil {
		return fleet.Errorf(fleet.Denied, "this operation requires root on the host itself: %w", err).
			WithHint("run it on the host, not in a container")
	}
	return nil
}

// maxLevelTime limits the duration of a log level override, so that a forgotten one stops
// filling the disk within a day.
const maxLevelTime = 24 * time.Hour

// setLogLevel overrides the log level, for a duration or until the agent exits.
func setLogLevel(d Debug, req fleet.SetLogLevelRequest) error {
	levels := d.Levels()
	if levels == nil {
		return nil // respondLevels reports the error
	}
	if req.Seconds < 0 || req.Seconds > maxLevelTime.Seconds() {
		return fleet.Errorf(fleet.Invalid, "the log level can be overridden for at most %s", maxLevelTime)
	}

	if req.Level == "" && req.Component == "" {
		levels.Reset()
		d.Log("api").Info("log level reset to the configured value")
		return nil
	}

	var level slog.Level
	switch req.Level {
	case "debug", "info", "warn", "error":
		if err := level.UnmarshalText([]byte(req.Level)); err != nil {
			return err
		}
	default:
		return fleet.Errorf(fleet.Invalid, "invalid log level %.40q: expected debug, info, warn or error", req.Level)
	}

	duration := time.Duration(req.Seconds * float64(time.Second))
	if err := levels.Set(req.Component, level, duration); err != nil {
		return err
	}
	d.Log("api").Warn("log level set", "level", req.Level, "part", req.Component, "for", duration)
	return nil
}

func respondLevels(w http.ResponseWriter, d Debug) error {
	levels := d.Levels()
	if levels == nil {
		return fleet.Errorf(fleet.Unavailable, "this agent uses an external logger: its level cannot be read or changed here")
	}
	return respondJSON(w, fleet.LogLevels{Levels: levels.State()})
}

// runtimeFacts returns runtime statistics of this process.
func runtimeFacts(d Debug) fleet.RuntimeFacts {
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return fleet.RuntimeFacts{
		Version:    d.Version(),
		Go:         runtime.Version(),
		Platform:   runtime.GOOS + "/" + runtime.GOARCH,
		PID:        os.Getpid(),
		Started:    fleet.InstantOf(d.Started().UnixNano()),
		Goroutines: runtime.NumGoroutine(),
		CPUs:       runtime.NumCPU(),
		HeapBytes:  m.HeapInuse,
		SysBytes:   m.Sys,
		GCs:        m.NumGC,
		OpenFiles:  openFiles(),
	}
}

// openFiles counts this process's open files, or returns -1 if /proc is unavailable.
func openFiles() int {
	entries, err := os.ReadDir("/proc/self/fd")
	if err != nil {
		return -1
	}
	return len(entries) - 1 // exclude ReadDir's own descriptor
}
