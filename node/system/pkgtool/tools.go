package pkgtool

import (
	"context"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"
	"time"

	"fleet/node/fleet"
	"fleet/node/spec/snapshot"
	"fleet/node/system/process"
)

// Tools runs the programs of a host.
type Tools struct {
	Log  io.Writer // receives the output of programs that make changes
	Env  []string
	Root string // file system root; empty except in tests and exports

	Foreign  bool           // Root imitates another host, and the programs are this machine's
	Snapshot *SnapshotScope // nil unless a snapshot replaces the repositories

	Options map[string][]string // first arguments, by program
	WorkDir string
	Windows *WindowsHost // nil on other systems
	MacOS   bool         // the host is a Mac

	// WaitMarker names a file that exists while RetryWhileLocked waits, so that another process can
	// explain the delay. It may be empty.
	WaitMarker string

	oneStream bool // see InOrder
}

// InOrder returns tools whose programs write stdout and stderr to one pipe, so that Log gets their lines
// in the order of printing. It is only for Do and Once, and requires /bin/sh.
func (t *Tools) InOrder() *Tools {
	ordered := *t
	ordered.oneStream = true
	return &ordered
}

// SnapshotScope is the date and the repositories that a snapshot covers.
type SnapshotScope struct {
	Created time.Time
	Skip    []string // see snapshot.Skips
}

// Skips reports whether the snapshot leaves out a repository. s may be nil.
func (s *SnapshotScope) Skips(id, url string) bool {
	return s != nil && snapshot.Skips(s.Skip, id, url)
}

// Path locates a file of the host.
func (t *Tools) Path(name string) string { return filepath.Join(t.Root, name) }

// programs is the search path for system programs.
var programs = []string{"/usr/local/sbin", "/usr/local/bin", "/usr/sbin", "/usr/bin", "/sbin", "/bin"}

// Find returns the path of a system program, or "".
func (t *Tools) Find(name string) string {
	if runtime.GOOS == "windows" { // any user can create \usr\bin there
		return ""
	}
	for _, dir := range programs {
		path := filepath.Join(dir, name)
		if !t.Foreign {
			path = t.Path(path)
		}
		if info, err := os.Stat(path); err == nil && info.Mode().IsRegular() {
			return path
		}
	}
	return ""
}

// batchEnv disables prompts, colors and translations. It also keeps needrestart from
// restarting services, which would include the agent that runs this command.
var batchEnv = []string{
	"PATH=" + strings.Join(programs, ":"),
	"HOME=/root",
	"LC_ALL=C.UTF-8",
	"TERM=dumb",
	"DEBIAN_FRONTEND=noninteractive",
	"DEBCONF_NONINTERACTIVE_SEEN=true",
	"UCF_FORCE_CONFFOLD=1",
	"APT_LISTCHANGES_FRONTEND=none",
	"APT_LISTBUGS_FRONTEND=none",
	"NEEDRESTART_MODE=l",
	"NEEDRESTART_SUSPEND=1",
	IgnoreHoldsVariable + "=1",
}

// IgnoreHoldsVariable turns off the dnf plugin that hides undone versions from other tools.
const IgnoreHoldsVariable = "FLEET_IGNORE_UNDO_HOLDS"

const (
	MaxRead    = 64 << 20 // bytes of a program's output that are read
	maxError   = 4 << 10  // bytes from the end of stderr that go into an error
	maxSummary = 600      // bytes of an ErrorSummary
)

// Read runs a program and returns its standard output. It waits for package manager locks.
func (t *Tools) Read(ctx context.Context, args ...string) (string, error) {
	out, _, err := t.ReadBoth(ctx, args...)
	return out, err
}

// Query is Read in the form of a service.Client.
func (t *Tools) Query(ctx context.Context, program string, args ...string) (string, error) {
	return t.Read(ctx, append([]string{program}, args...)...)
}

// ReadBoth also returns the end of the standard error, for programs that report errors
// and still exit with 0.
func (t *Tools) ReadBoth(ctx context.Context, args ...string) (stdout, stderr string, err error) {
	err = t.RetryWhileLocked(ctx, func() error {
		stdout, stderr, err = t.runAndCapture(ctx, MaxRead, nil, args...)
		return err
	})
	return stdout, stderr, err
}

// Do runs a program and logs its output. It waits for package manager locks.
func (t *Tools) Do(ctx context.Context, args ...string) error {
	return t.RetryWhileLocked(ctx, func() error { return t.Once(ctx, args...) })
}

// Once is like Do, but does not wait for package manager locks.
func (t *Tools) Once(ctx context.Context, args ...string) error {
	_, _, err := t.runAndCapture(ctx, 0, t.Log, args...)
	return err
}

// WriterFunc makes a function an io.Writer, to watch Tools.Log.
type WriterFunc func([]byte) (int, error)

// Write calls f.
func (f WriterFunc) Write(b []byte) (int, error) { return f(b) }

// runAndCapture runs a program. It returns up to limit bytes of stdout (0 for none) and the end of stderr. log may be nil.
func (t *Tools) runAndCapture(ctx context.Context, limit int, log io.Writer, args ...string) (stdout, stderr string, _ error) {
	program := args[0]
	if !filepath.IsAbs(program) {
		program = t.Find(args[0])
		if program == "" {
			return "", "", fleet.Errorf(fleet.NotFound, "%s is not installed on this host", args[0])
		}
	}
	env := batchEnv
	if t.Windows != nil {
		env = os.Environ()
	}

	spec := process.Spec{
		Args:   slices.Concat([]string{program}, t.Options[args[0]], args[1:]),
		Env:    slices.Concat(env, t.Env),
		Mark:   os.Getenv(process.MarkVariable),
		Stdout: log,
		Stderr: log,
		Grace:  time.Minute,
		Dir:    t.WorkDir,
	}
	if t.oneStream {
		spec.Args = slices.Concat([]string{"/bin/sh", "-c", `exec "$@" >&2`, "sh"}, spec.Args)
	}
	out, errs, exit, err := process.Output(ctx, spec, process.Capture{Stdout: limit, Stderr: 16 * maxError, StderrTail: true})

	what := filepath.Base(program)
	switch {
	case err != nil:
		err = fmt.Errorf("%s: %w", what, err)
	case exit.Cancelled:
		err = fmt.Errorf("%s: %w", what, context.Cause(ctx))
	case exit.Code != 0:
		tail := errs.String()[max(0, len(errs.Bytes)-maxError):]
		summary := ErrorSummary(tail)
		if t.oneStream {
			summary = outputSummary(errs.String())
		}
		err = &ExitError{what: what, Message: MentionFullDisk(summary, errs.String()), Code: exit.Code}
	case limit > 0 && out.Truncated:
		err = fmt.Errorf("%s: output exceeds the size limit", what)
	case exit.Output != nil:
		err = fmt.Errorf("%s: %w", what, exit.Output)
	}
	return out.String(), errs.String(), err
}

// Capture returns what programs log while f runs. The output still reaches t.Log, which Capture
// wraps until f returns, so other goroutines must not use t meanwhile.
func (t *Tools) Capture(f func() error) (string, error) {
	var mu sync.Mutex // stdout and stderr arrive concurrently
	var output []byte
	log := t.Log
	t.Log = WriterFunc(func(b []byte) (int, error) {
		mu.Lock()
		defer mu.Unlock()
		if len(output) < MaxRead {
			output = append(output, b...)
		}
		return log.Write(b)
	})

	err := f()
	t.Log = log
	return string(output), err
}
