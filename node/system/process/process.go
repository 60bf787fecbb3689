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
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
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

// Identity identifies a process uniquely, despite PID reuse and reboots.
type Identity struct {
	PID   int    // also its process group and session
	Start uint64 // clock ticks since boot; 0 where it is not known
	Boot  string // boot ID; "" where it is not known
	Mark  string // Spec.Mark
}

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

	stopInput, err := spec.feedInput()
	if err != nil {
		return Exit{}, fmt.Errorf("start: %w", err)
	}
	defer stopInput()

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

// Identity returns the child's identity.
func (p *Process) Identity() Identity { return p.id }

// Wait returns when the child has ended, its output is drained and, if it was
// killed, its tree is gone. Every call returns the same.
func (p *Process) Wait() Exit {
	<-p.done
	return p.exit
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
