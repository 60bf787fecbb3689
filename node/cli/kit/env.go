// Package kit is what all CLI commands share: the environment of an invocation, flags, the
// connection, host selection, output, prompts and completion. It has no commands.
package kit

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

	"fleet/node/fleet"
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

// Env is the world of one invocation, so that tests can make one.
type Env struct {
	In       io.Reader
	Out, Err io.Writer

	// Which of the three are terminals, and how wide the standard output is;
	// 0 when it has no width.
	InTTY, OutTTY, ErrTTY bool
	Width                 int

	Getenv   func(string) string
	Home     string // home directory; "" if unknown
	Hostname func() (string, error)
	Now      func() time.Time
	Version  string
	Commit   string             // "" if unknown
	Dial     transport.DialFunc // nil: the system's

	Manager      func() (service.Manager, error) // of this host's service
	Program      func() (string, error)          // path of this program
	ReadyTimeout time.Duration                   // for an agent that was started to become ready
	Keeps        bool                            // this program answers to process.KeeperCommand

	// Sent is set once somebody else may have been asked: what is invalid from
	// then on may be another's fault than the command line's.
	Sent bool

	// askFrom is from how many hosts on "fleet run" asks; 0 is the default.
	askFrom int

	// Again gives a context that the next signal ends, for who was interrupted
	// and goes on.
	Again func() (context.Context, context.CancelFunc)

	// Password reads a line from the terminal without showing it.
	Password func() ([]byte, error)

	offers map[string]CompleteFunc // see offer
}

// ProgramPath is where this program lies, links followed.
func ProgramPath() (string, error) {
	path, err := os.Executable()
	if err != nil {
		return "", err
	}
	return filepath.EvalSymlinks(path)
}

func IsTerminal(f *os.File) bool { return term.IsTerminal(int(f.Fd())) }

// Results is the standard output. It keeps the first error of a write: a
// result that did not arrive is a failure, wherever it was written.
type Results struct {
	W     io.Writer
	Width int    // of the terminal; 0 when it is none
	Gone  func() // ends the work for a reader that has gone
	firm  bool   // the work goes on without a reader, and what it comes to counts
	err   error
}

// Finishes says that what this command line begins is done also when nobody reads
// what it prints: a host that is enrolled and off helps nobody.
func (e *Env) Finishes() {
	if r, ok := e.Out.(*Results); ok {
		r.firm = true
	}
}

func (r *Results) Write(b []byte) (int, error) {
	if r.err != nil {
		return 0, r.err
	}
	n, err := r.W.Write(b)
	if err != nil {
		if path, ok := errors.AsType[*fs.PathError](err); ok {
			err = path.Err // the path would be a fiction: /dev/stdout
		}
		r.err = fmt.Errorf("write output: %w", err)
		if errors.Is(err, syscall.EPIPE) && !r.firm {
			r.Gone()
		}
	}
	return n, r.err
}

// Outcome is err, or that a write failed, which may be behind err.
func (r *Results) Outcome(err error) error {
	var silent ExitError
	switch {
	case r.err == nil, r.firm && errors.Is(r.err, syscall.EPIPE):
		return err
	case errors.Is(r.err, syscall.EPIPE):
		// Who reads has what was wanted. What the work came to still counts,
		// but not that it was cut short.
		if errors.As(err, &silent) {
			return err
		}
		return nil
	case err == nil, errors.Is(err, r.err), errors.As(err, &silent):
		return r.err
	}
	return errors.Join(err, r.err)
}

// Fail reports an error, if it is one, and answers its exit code.
func (e *Env) Fail(err error) int {
	if err == nil {
		return ExitDone
	}
	if silent, ok := errors.AsType[ExitError](err); ok {
		return int(silent)
	}
	fmt.Fprintf(e.Err, "%s %s\n", e.Paint(e.ErrTTY, Red, "error:"), indentRest(Escape(WithoutSecrets(errorText(err)))))
	if hint := HintOf(err); hint != "" {
		fmt.Fprintf(e.Err, "%s  %s\n", e.Paint(e.ErrTTY, Bold, "hint:"), indentRest(Escape(WithoutSecrets(hint))))
	}
	if !e.Sent && fleet.KindOf(err) == fleet.Invalid {
		return ExitUsage
	}
	return ExitCode(err)
}

// indentRest keeps the lines after the first apart from what follows.
func indentRest(s string) string {
	return strings.ReplaceAll(strings.TrimRight(s, "\n"), "\n", "\n  ")
}

// ExitError ends the program with a code when all has been said.
type ExitError int

func (ExitError) Error() string { return "" }

func Usagef(format string, args ...any) *operator.UsageError { return operator.Usagef(format, args...) }

// errorText is the text of an error, with a library option spelled as its flag.
func errorText(err error) string {
	if option, ok := errors.AsType[*operator.OptionError](err); ok {
		return strings.Replace(err.Error(), option.Error(), "--"+option.Error(), 1)
	}
	return err.Error()
}

func HintOf(err error) string {
	if usage, ok := errors.AsType[*operator.UsageError](err); ok {
		return usage.Hint
	}
	return fleet.HintOf(err)
}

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

// MayGoLater gives the error that the fleet was not reached the exit code that says so.
func MayGoLater(err error) error {
	if fleet.KindOf(err) != fleet.Unavailable {
		return err
	}
	return fleet.Errorf(fleet.NoQuorum, "%w", err).WithHint("%s", fleet.HintOf(err))
}

const (
	Red    = "31"
	Green  = "32"
	Yellow = "33"
	Bold   = "1"
)

// Paint colours text that goes to a terminal.
func (e *Env) Paint(tty bool, style, text string) string {
	if !tty || e.Getenv("NO_COLOR") != "" || e.Getenv("TERM") == "dumb" {
		return text
	}
	return "\x1b[" + style + "m" + text + "\x1b[0m"
}
