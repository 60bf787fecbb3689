//go:build linux || darwin

package login

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"strings"
	"time"

	"fleet/node/fleet"
	"fleet/node/system/process"
)

const (
	rootUID = "0"

	// openTimeout is how long PAM may take. Root waits less, then logs in without it.
	openTimeout = time.Minute
	rootTimeout = 10 * time.Second

	closeTimeout = 5 * time.Second // for PAM to close its session
	killGrace    = 2 * time.Second // between SIGTERM and SIGKILL
)

// Login is the agent's handle on a login process. Close or Kill must be called.
type Login struct {
	// Warning says which part of the host's login policy was not applied, or is empty.
	Warning string

	control *net.UnixConn
	kill    context.CancelFunc
	done    chan struct{}
}

// Open logs an account in; ctx bounds only this step. The error is of kind Denied if
// the host's policy rejects the account. Root is never rejected: it is exempt from
// account rules, and gets a login without PAM if PAM fails or hangs.
func Open(ctx context.Context, c Config) (*Login, error) {
	l, err := open(ctx, c)
	if err != nil && c.Account.UID == rootUID && ctx.Err() == nil {
		warning := "logged in without PAM: " + err.Error()
		if l, err = start(ctx, c, withoutPAM, openTimeout); err == nil {
			l.Warning = warning
		}
	}

	switch {
	case fleet.KindOf(err) == fleet.Denied:
		return nil, fleet.Errorf(fleet.Denied, "the host's login policy rejects %s: %w", c.Account.Name, err)
	case err != nil:
		return nil, fmt.Errorf("cannot log in as %s: %w", c.Account.Name, err)
	}
	return l, nil
}

// open logs in with the first method that is available on this host.
func open(ctx context.Context, c Config) (l *Login, err error) {
	timeout := rootTimeout
	if a := c.Account; a.UID != rootUID {
		timeout = openTimeout
		if a.Shell != "" && firstFile(a.Shell) == "" {
			return nil, fleet.Errorf(fleet.Denied, "the shell %s does not exist", a.Shell)
		}
	}

	for _, m := range methods() {
		l, err = start(ctx, c, m, timeout)
		if !errors.Is(err, errUnavailable) {
			break
		}
	}
	return l, err
}

// start starts the login process and waits until it is ready.
func start(ctx context.Context, c Config, wrap method, timeout time.Duration) (*Login, error) {
	const maxStderr = 300 // bytes to quote in an error
	stderr := process.Buffer{Limit: maxStderr}
	spec := process.Spec{Stderr: &stderr, Grace: killGrace, Drain: time.Millisecond}
	defer func() { closeAll(spec.Files) }() // ownBinary and wrap add files for the process to inherit

	binary, err := ownBinary(&spec)
	if err != nil {
		return nil, err
	}
	spec.Args = append([]string{binary}, serveArgs...)

	l := &Login{done: make(chan struct{})}
	l.Warning, err = wrap(c, &spec)
	if err != nil {
		return nil, err
	}
	l.control, spec.Stdin, err = socketPair()
	if err != nil {
		return nil, err
	}

	// The process outlives ctx, which bounds only the login itself. c.Start blocks until the process
	// exits, so exit and startErr can be read only after l.done is closed.
	life, kill := context.WithCancel(context.WithoutCancel(ctx))
	l.kill = kill
	var exit process.Exit
	var startErr error
	go func() {
		defer close(l.done)
		defer l.control.Close()
		defer spec.Stdin.Close()
		exit, startErr = c.Start(life, spec)
	}()

	// The process writes one byte when it is ready. A timeout kills it, which also ends the read.
	ctx, cancel := context.WithTimeoutCause(ctx, timeout, fmt.Errorf("the login did not complete within %s", timeout))
	defer cancel()
	disarmKill := context.AfterFunc(ctx, kill)
	if _, err := l.control.Read(make([]byte, 1)); err == nil {
		if inTime := disarmKill(); inTime {
			return l, nil
		}
	}

	// The process has failed, or is being killed.
	<-l.done
	if ctx.Err() != nil {
		return nil, context.Cause(ctx)
	}
	if startErr != nil {
		return nil, startErr
	}
	return nil, earlyExitError(exit, stderr.String())
}

// earlyExitError explains why a login process exited before it was ready.
func earlyExitError(exit process.Exit, stderr string) error {
	message := strings.Join(strings.Fields(stderr), " ")
	switch {
	case exit.Code == exitUnavailable:
		return errUnavailable
	case strings.Contains(message, "fatal error: "): // from the Go runtime
		return errors.New("the login process cannot start within the account's limits; it needs 1.5 GB of address space and 10 threads")
	case exit.Code == exitDenied:
		return fleet.Errorf(fleet.Denied, "%s (PAM service %s)", strings.TrimSuffix(message, "."), hostPolicy.service())
	}
	return errors.New(cmp.Or(message, fmt.Sprintf("the login process exited with code %d", exit.Code)))
}

// Done is closed when the login process has exited.
func (l *Login) Done() <-chan struct{} { return l.done }

// Close logs out. Processes that the login started keep running.
func (l *Login) Close() {
	_ = l.control.Close() // may be closed already
	select {
	case <-l.done:
	case <-time.After(closeTimeout):
	}
}

// Kill ends the login and every process that it started, including detached ones.
func (l *Login) Kill() {
	l.kill()
	<-l.done
}

func closeAll(files []*os.File) {
	for _, f := range files {
		_ = f.Close() // may be closed already
	}
}
