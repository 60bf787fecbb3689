// Package cmdenv is the environment in which a CLI command runs: its streams, common flags,
// connection, host selection, prompts and completion. It has no commands.
package cmdenv

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"golang.org/x/term"

	"fleet/node/api/client"
	"fleet/node/cli/display"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/operator"
	"fleet/node/system/service"
	"fleet/node/transport"
)

// Exit codes.
const (
	ExitDone       = 0
	ExitFailed     = 1
	ExitSome       = 2 // some targets did not succeed
	ExitNoQuorum   = 3
	ExitNotAllowed = 4
	ExitPart       = 5 // all succeeded, but some of the output was not kept or cannot be read
	ExitUsage      = 64
)

// Env holds the I/O and system dependencies of one invocation, so that tests can replace them.
type Env struct {
	Args []string // the command line, without the program

	In       io.Reader
	Out, Err io.Writer

	// Whether each standard stream is a terminal, and the widths of stdout and stderr, or 0 if unknown.
	InTTY, OutTTY, ErrTTY bool
	Width, ErrWidth       int

	CommandNames []string // the words that can follow "fleet"; see Wrap

	Getenv   func(string) string
	Home     string // home directory; "" if unknown
	Hostname func() (string, error)
	Now      func() time.Time
	Version  string
	Commit   string             // "" if unknown
	Dial     transport.DialFunc // nil uses the system dialer

	Manager      func() (service.Manager, error) // opens this host's service manager
	Program      func() (string, error)          // returns the path of this binary
	ReadyTimeout time.Duration                   // how long a started agent has to become ready
	Patience     time.Duration                   // how long a wait lasts before it is explained; 0 is forever
	HasKeeper    bool                            // this binary implements process.KeeperCommand

	// Sent is set once a request may have been sent. After that, an Invalid error is no longer
	// treated as a usage error.
	Sent bool

	// askFrom is the number of hosts at which "fleet run" prompts for confirmation; 0 selects the default.
	askFrom int

	// NewSignalContext returns a context that the next signal cancels, for commands that continue
	// after an interrupt.
	NewSignalContext func() (context.Context, context.CancelFunc)

	// Password reads a line from the terminal without showing it.
	Password func() ([]byte, error)

	// OpenTerminal opens the process's terminal. If it is nil or fails, prompts use the streams above.
	OpenTerminal func() (in, out *os.File, _ error)

	unlocked    identity.PrivateKey     // see Unlock
	offers      map[string]CompleteFunc // see Offer
	afterAction func(*client.Client)    // see WithCoverage
	partialExit int                     // see ExitPartial
}

// ProgramPath returns the path of this binary, with symlinks resolved.
func ProgramPath() (string, error) {
	path, err := os.Executable()
	if err != nil {
		return "", err
	}
	return filepath.EvalSymlinks(path)
}

// IsTerminal reports whether f is a terminal.
func IsTerminal(f *os.File) bool { return term.IsTerminal(int(f.Fd())) }

// Results wraps stdout and records the first write error, so that lost output fails the
// command even if the caller ignored the error.
type Results struct {
	W            io.Writer
	Width        int    // terminal width, or 0 if stdout is not a terminal
	OnBrokenPipe func() // cancels the command when the reader closes the pipe
	ignoreEPIPE  bool   // the command continues after EPIPE and keeps its exit code
	err          error
}

// IgnoreBrokenPipe makes the command run to completion even if stdout is closed. Otherwise a
// host could be left enrolled but not started.
func (e *Env) IgnoreBrokenPipe() {
	if r, ok := e.Out.(*Results); ok {
		r.ignoreEPIPE = true
	}
}

// Write writes to W. After one failure, all later writes return the same error.
func (r *Results) Write(b []byte) (int, error) {
	if r.err != nil {
		return 0, r.err
	}

	n, err := r.W.Write(b)
	if err != nil {
		if path, ok := errors.AsType[*fs.PathError](err); ok {
			err = path.Err // drop the misleading path /dev/stdout
		}
		r.err = fmt.Errorf("write output: %w", err)
		if errors.Is(err, syscall.EPIPE) && !r.ignoreEPIPE {
			r.OnBrokenPipe()
		}
	}
	return n, r.err
}

// Columns implements display.Terminal.
func (r *Results) Columns() int { return r.Width }

// Outcome combines the command's error with any write error, which may have caused it.
func (r *Results) Outcome(err error) error {
	if r.err == nil {
		return err
	}
	_, onlyExitCode := errors.AsType[ExitError](err)

	// A closed pipe is not a failure: the reader, such as head, has all the output that it wants.
	if errors.Is(r.err, syscall.EPIPE) {
		if r.ignoreEPIPE || onlyExitCode {
			return err
		}
		return nil // Write canceled the command, so ignore the error from stopping early
	}

	// Output was lost. Report the command's error too, but only if it adds a message.
	if err == nil || onlyExitCode || errors.Is(err, r.err) {
		return r.err
	}
	return errors.Join(err, r.err)
}

// Fail prints err, if it is non-nil, and returns the exit code.
func (e *Env) Fail(err error) int {
	if err == nil {
		return ExitDone
	}
	if silent, ok := errors.AsType[ExitError](err); ok {
		return int(silent)
	}

	e.printErrorLine(e.Paint(e.ErrTTY, Red, "error:")+" ", errorText(err))
	if hint := HintOf(err); hint != "" {
		e.printErrorLine(e.Paint(e.ErrTTY, Bold, "hint:")+"  ", hint)
	}

	if !e.Sent && fleet.KindOf(err) == fleet.Invalid {
		return ExitUsage
	}
	return ExitCode(err)
}

// printErrorLine prints text to stderr after a prefix as wide as "error: ". The text can quote
// arguments and the responses of hosts, so it is redacted and escaped.
func (e *Env) printErrorLine(prefix, text string) {
	safe := display.Escape(display.WithoutSecrets(text))
	fmt.Fprintf(e.Err, "%s%s\n", prefix, e.Wrap(len("error: "), indentRest(safe)))
}

// indentRest indents all lines after the first.
func indentRest(s string) string {
	return strings.ReplaceAll(strings.TrimRight(s, "\n"), "\n", "\n  ")
}

// ExitError sets the exit code without printing a message.
type ExitError int

func (ExitError) Error() string { return "" }

// Usagef returns an error that makes the command exit with ExitUsage.
func Usagef(format string, args ...any) *operator.UsageError { return operator.Usagef(format, args...) }

// errorText returns the text of an error. Package operator names an invalid option without dashes,
// so they are added here: "since" becomes "--since".
func errorText(err error) string {
	if option, ok := errors.AsType[*operator.OptionError](err); ok {
		return strings.Replace(err.Error(), option.Error(), "--"+option.Error(), 1)
	}
	return err.Error()
}

// HintOf returns the hint of a usage error or a fleet error, or "".
func HintOf(err error) string {
	if usage, ok := errors.AsType[*operator.UsageError](err); ok {
		return usage.Hint
	}
	return fleet.HintOf(err)
}

// ExitCode returns the exit code for the kind of a non-nil error.
func ExitCode(err error) int {
	if errors.As(err, new(*operator.UsageError)) {
		return ExitUsage
	}
	switch fleet.KindOf(err) {
	case fleet.NoQuorum, fleet.NotLeader:
		return ExitNoQuorum
	case fleet.Denied, fleet.Unauthenticated:
		return ExitNotAllowed
	}
	return ExitFailed
}

// UnavailableAsNoQuorum converts an Unavailable error to NoQuorum, so that an unreachable
// fleet gives ExitNoQuorum.
func UnavailableAsNoQuorum(err error) error {
	if fleet.KindOf(err) != fleet.Unavailable {
		return err
	}
	return fleet.Errorf(fleet.NoQuorum, "%w", err).WithHint("%s", fleet.HintOf(err))
}

// Styles for Paint, as ANSI SGR codes.
const (
	Red    = "31"
	Green  = "32"
	Yellow = "33"
	Bold   = "1"
)

// Paint colors text that goes to a terminal.
func (e *Env) Paint(tty bool, style, text string) string {
	if !tty || e.Getenv("NO_COLOR") != "" || e.Getenv("TERM") == "dumb" {
		return text
	}
	return "\x1b[" + style + "m" + text + "\x1b[0m"
}

// ExitSession is the exit code when a session fails to start or is disconnected, as in ssh.
// Other exit codes come from the remote program.
const ExitSession = 255
