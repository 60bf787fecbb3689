// Package process starts and supervises the agent's child processes.
//
// A child runs in its own session and process group, with an explicit environment (nothing is
// inherited), resource limits, a deadline, and pipes that are always drained. Guarantees:
//
//   - A child is recorded before it runs. It blocks at a gate until
//     Spec.Spawned, which journals its identity, has returned. If the gate never
//     opens, for example because the agent died, the child exits without running
//     anything. Leftover processes can therefore always be identified.
//   - Wait returns even if a descendant keeps stdout open, leaves the process
//     group, ignores SIGTERM or is in uninterruptible sleep. Spec.StopsItself is
//     the exception to this and to the next point.
//   - On timeout or cancellation the process tree gets SIGTERM and, after a
//     grace period, SIGKILL. The tree is the union of the child's cgroup, process
//     group, session, descendants, and all processes with its mark in their
//     environment. The cgroup is not enough, because "su -" can move processes
//     out of it. Neither are the others, which an orphan escapes by changing its
//     session and clearing its environment. Only root can escape all five, and
//     only deliberately.
//   - A child that exits normally may leave daemons running. They stay in its
//     cgroup, under its limits, and the cgroup is removed after they exit. They
//     are killed if the child hit Limits.Tasks, because a fork bomb's first
//     process exits immediately.
//
// Linux supports all of this if cgroups can be created; see Cgroups. macOS tracks only the
// process group and cannot identify leftovers of an earlier run.
//
// On Windows each child is created suspended (the gate) in a job object that its descendants
// cannot leave. There is no SIGTERM, so the tree is killed at once. It is also killed when the
// agent dies, so there are no leftovers. A job counts processes rather than threads, and fails
// allocations beyond Limits.Memory instead of killing. Running as another user is not
// supported.
package process

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"time"

	"fleet/node/fleet"
)

// Spec defaults, and the timeout for killing a child.
const (
	DefaultGrace = 10 * time.Second
	DefaultDrain = 2 * time.Second

	// killTimeout is the wait after SIGKILL before a process is reported as a survivor (in
	// uninterruptible sleep).
	killTimeout = 5 * time.Second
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

	// KeepReading discards what descendants write after Drain, instead of letting them get SIGPIPE.
	// Windows, and a child with a keeper, ignore it.
	KeepReading bool `msgpack:"-"`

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

// Identity identifies a process uniquely, despite PID reuse and reboots.
type Identity struct {
	PID   int    // also its process group and session
	Start uint64 // clock ticks since boot; 0 where it is not known
	Boot  string // boot ID; "" where it is not known
	Mark  string // Spec.Mark
}

// Exit describes how a child exited.
type Exit struct {
	Code   int // exit code; 128 + signal when a signal ended it; -1 when it did not end
	Signal int // the signal that ended it, else 0

	TimedOut  bool // Spec.Timeout passed and the tree was killed
	Cancelled bool // the context ended first and the tree was killed

	// Survivors is the number of processes still alive killTimeout after SIGKILL (in
	// uninterruptible sleep).
	Survivors int

	// The number of processes killed for exceeding Limits.Memory, and of new processes and threads
	// rejected by Limits.Tasks.
	MemoryKills  uint64
	TasksRefused uint64

	// Overrun is set if the child exited after reaching Limits.Tasks, and its remaining processes
	// were killed.
	Overrun bool

	// Uncontained is the error, if any, that prevented placing the child in a cgroup.
	Uncontained string

	// Unbound describes the cgroup limits that could not be set, if any.
	Unbound string

	// Held is set if descendants still had the output open after the drain period. Their later
	// output is lost.
	Held bool

	Output error `msgpack:"-"` // the first error of Spec.Stdout or Spec.Stderr

	Stdout, Stderr Printed // set only for a child with a keeper
}

// Printed is the size and digest of a whole output stream, including any truncated part.
type Printed struct {
	Total  uint64
	Digest fleet.Digest
	Tail   string `msgpack:",omitempty"` // the last bytes of the truncated part
}

// MaxTail limits Printed.Tail, in bytes.
const MaxTail = 16 << 10

// Process is one child.
type Process struct {
	spec  Spec
	id    Identity
	cmd   *exec.Cmd
	group *group // nil without a cgroup
	pumps []*pump
	done  chan struct{} // closed when exit is set
	exit  Exit

	wrote       chan struct{} // signalled by the pumps after each write
	interrupted bool          // the child is killed only because this process is exiting
}

// Starter is the type of Run, so that tests can replace it.
type Starter func(ctx context.Context, spec Spec) (Exit, error)

// KeeperCommand is the hidden subcommand that runs a keeper.
const KeeperCommand = "__keep"

var (
	// ErrDetached is the cancellation cause that leaves a child running under its keeper. Run then
	// returns it.
	ErrDetached = errors.New("detached from the process, which keeps running")

	// ErrLost is returned by Run if a child started but its exit status is unknown. Its remaining
	// processes were killed, unless the record that identifies them was never readable.
	ErrLost = errors.New("the supervising process (fleet-keeper) was killed")
)

// Run starts a child and waits for it to exit. An error means that nothing ran, unless it is
// ErrDetached or ErrLost.
func Run(ctx context.Context, spec Spec) (Exit, error) {
	if spec.Kept != "" {
		return runKept(ctx, spec)
	}
	p, err := Start(ctx, spec)
	if err != nil {
		return Exit{}, err
	}
	return p.Wait(), nil
}

// Start starts a child, which is killed when ctx is done. The caller must call Wait. Errors
// are of kind Invalid for a bad spec, NotFound for a missing program or user, and Denied if
// this process cannot switch to the user.
func Start(ctx context.Context, spec Spec) (*Process, error) {
	defer spec.closeChildFiles()
	if err := ctx.Err(); err != nil {
		return nil, fmt.Errorf("start: %w", context.Cause(ctx))
	}
	spec, err := spec.validateWithDefaults()
	if err != nil {
		return nil, err
	}

	p := &Process{spec: spec, done: make(chan struct{}), wrote: make(chan struct{}, 1)}
	p.group, err = spec.Cgroups.join(spec.Mark, spec.Limits)
	if err != nil {
		// Commands must still run on a host with broken cgroups.
		p.exit.Uncontained = err.Error()
	}

	childGate, err := p.spawn()
	if err != nil {
		p.closePipes()
		p.group.leave()
		return nil, err
	}
	p.exit.Unbound = p.group.failedLimits()

	// Record the child before its gate opens, so that nothing runs that a later agent cannot find.
	if spec.Spawned != nil {
		if err := spec.Spawned(p.id); err != nil {
			childGate.shut()
			p.abandon()
			return nil, err
		}
	}
	if err := childGate.open(); err != nil {
		p.abandon()
		return nil, fmt.Errorf("start %s: %w", spec.Args[0], err)
	}

	for _, pump := range p.pumps {
		go pump.run(p.wrote)
	}
	if spec.Attached != nil {
		close(spec.Attached.Started)
	}
	go p.supervise(ctx)
	return p, nil
}

// closeChildFiles closes this process's copies of the files passed to the child.
func (s Spec) closeChildFiles() {
	for _, f := range append([]*os.File{s.Stdin}, s.Files...) {
		if f != nil {
			_ = f.Close() // the child has its own copy
		}
	}
}

// Identity returns the child's identity.
func (p *Process) Identity() Identity { return p.id }

// Wait returns when the child has ended, its output is drained and, if it was
// killed, its tree is gone. Every call returns the same.
func (p *Process) Wait() Exit {
	<-p.done
	return p.exit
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

// abandon kills a child whose gate was never opened.
func (p *Process) abandon() {
	_ = p.cmd.Process.Kill() // it may have ended already
	_ = p.cmd.Wait()
	p.closePipes()
	p.group.leave()
}

// startError wraps a start failure with the matching error kind.
func startError(spec Spec, err error) error {
	switch {
	case errors.Is(err, os.ErrNotExist):
		return fleet.Errorf(fleet.NotFound, "start %s: %w", spec.Args[0], err)
	case errors.Is(err, os.ErrPermission):
		return fleet.Errorf(fleet.Denied, "start %s: %w", spec.Args[0], err)
	}
	return fmt.Errorf("start %s: %w", spec.Args[0], err)
}
