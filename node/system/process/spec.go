package process

// This file defines Spec, which describes a child to start, and validates it. Its comments use two
// terms. The "gate" blocks a new child until the agent has recorded its identity. A "keeper" is a
// separate process that supervises a child, so that the child can outlive the agent.

import (
	"cmp"
	"errors"
	"io"
	"os"
	"path/filepath"
	"slices"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/mask"
)

// MarkVariable is the environment variable that carries Spec.Mark. Descendants inherit it even
// if they leave the process group and session.
const MarkVariable = "FLEET_PROCESS"

// Spec describes a child process.
type Spec struct {
	Args []string // Args[0] is the absolute path of the program
	Dir  string   // absolute; "" is the root directory
	Env  []string // "NAME=value", the whole environment; see CheckEnv
	User string   // "" is the current user; any other user requires root

	// Stdout and Stderr receive the child's output, each from one goroutine; nil discards it. A
	// slow Write blocks the child. After a write error, output is drained and discarded.
	Stdout, Stderr io.Writer

	// Stdin is the child's input; nil means none. Start closes it. It is not passed to a child
	// with a keeper.
	Stdin *os.File

	// Input replaces Stdin for Run, unless it is nil. It also reaches a child with a keeper.
	Input []byte

	// Files become the child's descriptors 4, 5 and so on. Start closes them. They
	// are not passed on Windows or to a child with a keeper.
	Files []*os.File

	// Attached replaces Stdin, Stdout and Stderr. It is for Windows only.
	Attached *Attachment `msgpack:"-"`

	// CommandLine replaces the command line that is built from Args, for a Windows program with its
	// own quoting rules. Other systems ignore it.
	CommandLine string `msgpack:"-"`

	// AccountEnv adds the variables that Windows defines for the machine and the account,
	// unless Env sets them. Other systems ignore it.
	AccountEnv bool `msgpack:"-"`

	// SwitchesUser starts the child as this process's user, for a program that
	// switches to User itself.
	SwitchesUser bool

	Timeout time.Duration // measured from when the gate opens; 0 means no timeout
	Grace   time.Duration // between SIGTERM and SIGKILL; 0 is DefaultGrace

	// StopsItself is for a child that knows when it is safe to stop. At a timeout or cancel
	// only the child gets SIGTERM, nothing is killed, and Wait lasts until it exits.
	// It is not supported on Windows.
	StopsItself bool

	// Drain is how long descendants may keep the output open after the child exits; 0 is
	// DefaultDrain. If DrainLimit is longer, each write restarts Drain, up to DrainLimit in total.
	Drain, DrainLimit time.Duration

	Limits Limits

	// SpareDaemons lets background processes keep running even if the child reached Limits.Tasks.
	SpareDaemons bool

	// Cgroups creates the child's cgroup; nil means no cgroup.
	Cgroups *Cgroups

	// Mark is an optional tag for the child's process tree; see MarkVariable. It has at most 128
	// letters, digits and "-_./".
	Mark string

	// Spawned is called with the child's identity before the child runs anything. If it returns an
	// error, the child is killed and Start returns that error.
	Spawned func(Identity) error

	// WaitsAtGate is for a trusted program that is slow to start. It starts at once, while it is being
	// moved into its cgroups and before Spawned returns. Before it forks or changes anything, it must
	// read one byte from descriptor 3, and exit if there is none. It is not supported on Windows or
	// with a keeper.
	WaitsAtGate bool `msgpack:"-"`

	// Kept is an optional state directory, writable only by this process. If it is set, Run starts
	// the child under a keeper so that it can outlive this process; see keep_linux.go. KeptOutput
	// limits the bytes saved per output stream.
	Kept       string
	KeptOutput int64

	// Secrets, if set, are masked by the keeper before it saves, counts or hashes the output. The set can
	// grow while the child runs. ExactStdout exempts stdout. Without a keeper, nothing is masked.
	Secrets     *mask.Set `msgpack:"-"`
	ExactStdout bool      `msgpack:"-"`

	// awaitsOrder opens the gate early for a keeper, which runs nothing until it receives its
	// order. Its startup then overlaps the move into v1 cgroups, which takes about 10 ms.
	awaitsOrder bool
}

// Limits apply to the child and its descendants; zero values inherit this process's limits.
// The first three are rlimits. If one cannot be set (root in a container cannot raise them),
// the child prints an error and exits with code 126. Windows ignores OpenFiles and Processes.
type Limits struct {
	OpenFiles uint64 // per process
	Processes uint64 // per user; does not apply to root
	NoCore    bool   // disables core dumps

	// The following limits apply to the whole cgroup (the job object on Windows), regardless of
	// user. Without a cgroup they are not enforced, which Exit reports.
	Tasks  uint64  // processes and threads
	Memory uint64  // bytes, including page cache
	CPU    float64 // number of CPUs
}

// closeChildFiles closes this process's copies of the files passed to the child.
func (s Spec) closeChildFiles() {
	for _, f := range append([]*os.File{s.Stdin}, s.Files...) {
		if f != nil {
			_ = f.Close() // the child has its own copy
		}
	}
}

// validateWithDefaults validates the spec and returns it with defaults applied.
func (s Spec) validateWithDefaults() (Spec, error) {
	if len(s.Args) == 0 || !filepath.IsAbs(s.Args[0]) {
		return s, fleet.Errorf(fleet.Invalid, "start: the program must be an absolute path")
	}
	if slices.ContainsFunc(s.Args, hasNUL) {
		return s, fleet.Errorf(fleet.Invalid, "start %s: an argument contains a NUL byte", s.Args[0])
	}

	s.Dir = cmp.Or(s.Dir, rootDir)
	if !filepath.IsAbs(s.Dir) || hasNUL(s.Dir) {
		return s, fleet.Errorf(fleet.Invalid, "start %s: working directory %.200q is not an absolute path", s.Args[0], s.Dir)
	}
	if err := CheckEnv(s.Env); err != nil {
		return s, err
	}
	if !validMark(s.Mark) {
		return s, fleet.Errorf(fleet.Invalid, "start %s: invalid process tag %.130q: use at most 128 letters, digits and -_./", s.Args[0], s.Mark)
	}
	if s.Timeout < 0 || s.Grace < 0 || s.Drain < 0 {
		return s, fleet.Errorf(fleet.Invalid, "start %s: timeouts must not be negative", s.Args[0])
	}

	s.Grace = cmp.Or(s.Grace, DefaultGrace)
	s.Drain = cmp.Or(s.Drain, DefaultDrain)

	switch info, err := os.Stat(s.Dir); {
	case errors.Is(err, os.ErrNotExist):
		return s, fleet.Errorf(fleet.NotFound, "working directory %s does not exist", s.Dir)
	case err != nil:
		return s, fleet.Errorf(fleet.Denied, "working directory: %w", err)
	case !info.IsDir():
		return s, fleet.Errorf(fleet.Invalid, "working directory %s is not a directory", s.Dir)
	}
	if info, err := os.Stat(s.Args[0]); err != nil || info.IsDir() {
		return s, fleet.Errorf(fleet.NotFound, "program %s does not exist", s.Args[0])
	}
	return s, nil
}

// environment returns Env plus MarkVariable.
func (s Spec) environment() []string {
	env := append(make([]string, 0, len(s.Env)+1), s.Env...) // never nil: a nil Env would inherit ours
	if s.Mark != "" {
		env = append(env, MarkVariable+"="+s.Mark)
	}
	return env
}
