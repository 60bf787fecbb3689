package localapi

import (
	"context"
	"log/slog"
	"net/http"
	"net/http/pprof"
	"os"
	"runtime"
	"time"

	"fleet/node/api/respond"
	"fleet/node/fleet"
	"fleet/node/lib/logging"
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

// registerDebugRoutes registers the debug endpoints on the local socket.
func registerDebugRoutes(mux *http.ServeMux, d Debug) {
	for pattern, serve := range debugRoutes {
		mux.HandleFunc(pattern, func(w http.ResponseWriter, r *http.Request) {
			if err := requireRootOrOwner(r.Context()); err != nil {
				respond.Error(w, err)
				return
			}
			deadline := time.Now().Add(debugTime)
			if err := http.NewResponseController(w).SetWriteDeadline(deadline); err != nil {
				respond.Error(w, err)
				return
			}
			if err := serve(d, w, r); err != nil {
				respond.Error(w, err)
			}
		})
	}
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
		OpenFiles:  countOpenFiles(),
	}
}

// countOpenFiles counts this process's open files, or returns -1 if /proc is unavailable.
func countOpenFiles() int {
	entries, err := os.ReadDir("/proc/self/fd")
	if err != nil {
		return -1
	}
	return len(entries) - 1 // exclude ReadDir's own descriptor
}
