package login

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"sync"

	"fleet/node/fleet"
	"fleet/node/system/process"
)

// Login has no process on Windows: the agent starts each command as its own account,
// in a job object.
type Login struct {
	Warning string

	start process.Starter
	ctx   context.Context // commands are killed when it ends
	end   context.CancelFunc

	mu      sync.Mutex // serializes calls to Start and Close
	running sync.WaitGroup
}

// Open refuses every account but the agent's.
func Open(ctx context.Context, c Config) (*Login, error) {
	if !c.Account.Own {
		return nil, fleet.Errorf(fleet.Denied, "cannot log in as %.64q: sessions on Windows run only as the agent's account", c.Account.Name)
	}
	l := &Login{start: c.Start}
	l.ctx, l.end = context.WithCancel(context.WithoutCancel(ctx))
	return l, nil
}

// Done is never closed.
func (*Login) Done() <-chan struct{} { return nil }

// Close kills all processes of the login and waits for them.
func (l *Login) Close() {
	l.end()
	l.mu.Lock()
	defer l.mu.Unlock()
	l.running.Wait()
}

// Kill is the same as Close.
func (l *Login) Kill() { l.Close() }

// Dial connects from the agent.
func (*Login) Dial(ctx context.Context, network, address string) (net.Conn, error) {
	return new(net.Dialer).DialContext(ctx, network, address)
}

// Listen is not supported.
func (*Login) Listen(context.Context, string, string) (net.Listener, error) {
	return nil, errors.New("remote and agent forwarding are not supported on Windows hosts")
}

// Process is a command and everything that it starts.
type Process struct {
	kill context.CancelCauseFunc
	done chan struct{} // closed when exit and err are set
	exit Exit
	err  error
}

var errReleased = errors.New("the command was hung up")

// Start starts a command. The account's environment takes the place of c.Defaults.
func (l *Login) Start(_ context.Context, c Command) (_ *Process, err error) {
	if c.Path == "" {
		if c.Path, err = os.Executable(); err != nil {
			return nil, err
		}
	}

	started := make(chan struct{})
	spec := process.Spec{
		Args:       slices.Concat([]string{c.Path}, c.Args[1:]),
		AccountEnv: true,
		Limits:     process.Limits{NoCore: true},
		Attached:   &process.Attachment{Line: c.Line, Env: c.Env, Console: c.Console, Stdio: c.Stdio, Started: started},
	}
	if info, err := os.Stat(c.Home); err == nil && info.IsDir() && filepath.IsAbs(c.Home) {
		spec.Dir = c.Home
	}

	l.mu.Lock()
	defer l.mu.Unlock()
	ctx, kill := context.WithCancelCause(l.ctx)
	p := &Process{kill: kill, done: make(chan struct{})}
	l.running.Go(func() {
		defer close(p.done)
		defer kill(nil)
		exit, err := l.start(ctx, spec)
		if exit.Cancelled && errors.Is(context.Cause(ctx), errReleased) {
			err = errReleased
		}
		p.exit = Exit{Code: exit.Code}
		p.err = err
	})

	select {
	case <-started:
	case <-p.done:
		if p.err != nil {
			return nil, p.err
		}
	}
	return p, nil
}

// Wait returns how the command exited, or an error if Release ended it.
func (p *Process) Wait() (Exit, error) {
	<-p.done
	return p.exit, p.err
}

// EndInput does nothing, because only the agent has the input.
func (*Process) EndInput() {}

// Signal kills the command for the signals that ask a process to stop.
func (p *Process) Signal(name string) error {
	if !slices.Contains([]string{"INT", "KILL", "QUIT", "TERM"}, name) {
		return fmt.Errorf("signal %s: %w", name, errors.ErrUnsupported)
	}
	p.kill(nil)
	return nil
}

// Release kills the command, because Windows cannot hang it up.
func (p *Process) Release() { p.kill(errReleased) }
