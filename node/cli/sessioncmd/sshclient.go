package sessioncmd

// "fleet shell" and "fleet exec" run a program through the SSH server in a host's agent. This file
// is their SSH client. Like ssh, they exit with the remote program's exit code, or with 255
// (cmdenv.ExitSession) if the session itself fails.

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"runtime"
	"strings"
	"syscall"

	"github.com/urfave/cli/v2"
	"golang.org/x/crypto/ssh"

	"fleet/node/cli/cmdenv"
	"fleet/node/cli/display"
	"fleet/node/operator"
	"fleet/node/operator/sessions"
	"fleet/node/protocol/termmodes"
)

// remoteProgram is what shell or exec runs.
type remoteProgram struct {
	unixCommand string // replaces command if the host is known not to run Windows

	command  string // "" is a login shell
	terminal bool
	modes    ssh.TerminalModes // local terminal modes, from before raw mode was set
}

// runInSession runs a program on the host that the first argument names, and returns its
// exit code as a cmdenv.ExitError.
func runInSession(env *cmdenv.Env, c *cli.Context, p remoteProgram) error {
	host, o, err := sessionOptions(env, c)
	if err != nil {
		return err
	}
	o.OneProgram = true

	open := openSession
	if cmdenv.Opt.RootKey.IsSet(c) {
		open = openEmergency
	}
	session, err := open(env, c, host, o)
	if err != nil {
		// With --root-key, a usage error keeps its exit code. Any other failure to connect exits with 255.
		if cmdenv.Opt.RootKey.IsSet(c) && errors.As(err, new(*operator.UsageError)) {
			return err
		}
		return reportSessionExit(c.Context, env, err)
	}

	if session.IsUnix {
		p.command = p.unixCommand
	}
	err = runRemote(c.Context, env, session, p)
	return reportSessionExit(c.Context, env, err)
}

// reportSessionExit reports how a session ended and converts that to an exit code.
func reportSessionExit(ctx context.Context, env *cmdenv.Env, err error) error {
	var ended *ssh.ExitError
	switch {
	case err == nil:
		return nil
	case errors.As(err, &ended):
		if ended.Signal() != "" && ended.Msg() != "" {
			fmt.Fprintf(env.Err, "%s\n", display.Escape(ended.Msg()))
		}
		if ended.ExitStatus()%256 == 0 { // Unix would truncate a Windows exit code such as 256 to 0
			return cmdenv.ExitError(cmdenv.ExitFailed)
		}
		return cmdenv.ExitError(ended.ExitStatus())
	case ctx.Err() != nil:
		return cmdenv.ExitError(cmdenv.ExitSession)
	}
	env.Fail(sessions.Explain(err))
	return cmdenv.ExitError(cmdenv.ExitSession)
}

// runRemote runs the program and closes the connection. It never waits for the network
// or for local I/O itself, so it can always restore the terminal and return. Goroutines
// that are blocked on the standard streams end with the process.
func runRemote(ctx context.Context, env *cmdenv.Env, v *sessions.Session, p remoteProgram) error {
	ctx, abort := context.WithCancelCause(ctx)
	defer abort(nil)
	defer v.Close()

	in := env.In
	if p.terminal && env.InTTY {
		p.modes = termmodes.Get(os.Stdin)
		restore, err := enterRawMode(ctx, abort)
		if err != nil {
			return err
		}
		defer restore()
		in = watchEscapes(ctx, in, abort)
	}

	done := make(chan error, 1)
	go func() { done <- speakSSH(ctx, env, abort, v, p, in) }()
	select {
	case err := <-done:
		return cmp.Or(context.Cause(ctx), err)
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// speakSSH starts the program, connects it to the local streams, and waits until it exits.
// Calling abort ends the session early, and makes runRemote return the given error.
func speakSSH(ctx context.Context, env *cmdenv.Env, abort func(error), v *sessions.Session, p remoteProgram, in io.Reader) error {
	client, err := v.Client(ctx, abort)
	if err != nil {
		return err
	}
	s, err := client.NewSession()
	if err != nil {
		return fmt.Errorf("start the session: %w", err)
	}

	s.Stdout = abortingWriter{env.Out, abort}
	s.Stderr = abortingWriter{env.Err, abort}
	stdin, err := s.StdinPipe()
	if err != nil {
		return err
	}

	if p.command == "" || p.terminal {
		sendLocale(s)
	}
	if p.terminal {
		if err := requestTerminal(ctx, env, s, p.modes); err != nil {
			return err
		}
	}

	if p.command == "" {
		err = s.Shell()
	} else {
		err = s.Start(p.command)
	}
	if err != nil {
		return fmt.Errorf("start the program: %w", err)
	}

	go forwardInput(env, stdin, in, abort)
	return s.Wait()
}

// forwardInput copies local input to the remote program, and then closes the program's stdin.
func forwardInput(env *cmdenv.Env, remote io.WriteCloser, local io.Reader, abort func(error)) {
	source := &inputReader{from: local}
	_, _ = io.Copy(remote, source) // the program may exit before its input ends

	// After a read error, closing stdin would make the program treat partial input as complete.
	// An error from a terminal is expected, however, because a background job cannot read it.
	if source.err != nil && !env.InTTY {
		abort(fmt.Errorf("read stdin: %w", source.err))
		return
	}
	_ = remote.Close() // fails only if the session has ended, which its exit status reports
}

// sendLocale passes LANG and the LC_ variables to the session.
func sendLocale(s *ssh.Session) {
	for _, variable := range os.Environ() {
		name, value, _ := strings.Cut(variable, "=")
		if name == "LANG" || strings.HasPrefix(name, "LC_") {
			_ = s.Setenv(name, value) // the host may reject the variable
		}
	}
}

// inputReader records a read error, because io.Copy does not distinguish one from a write error.
type inputReader struct {
	from  io.Reader
	begun bool  // at least one byte was read
	err   error // why the input ended early, or nil
}

func (r *inputReader) Read(b []byte) (int, error) {
	n, err := r.from.Read(b)
	r.begun = r.begun || n > 0

	// nohup and some service managers provide a stdin that cannot be read, which means no input.
	absent := !r.begun && (errors.Is(err, syscall.EBADF) || runtime.GOOS == "windows")
	if err != nil && !errors.Is(err, io.EOF) && !absent {
		r.err = err
	}
	return n, err
}

// abortingWriter ends the session when local output fails. Otherwise the remote program
// would block forever on output that nobody reads.
type abortingWriter struct {
	to    io.Writer
	abort func(error)
}

func (w abortingWriter) Write(b []byte) (int, error) {
	n, err := w.to.Write(b)
	if err != nil {
		w.abort(cmdenv.ExitError(cmdenv.ExitSession)) // cmdenv.Results.Outcome reports stdout errors
	}
	return n, err
}
