package patch

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"time"

	"fleet/node/feature/pkgshare"
	"fleet/node/fleet"
	"fleet/node/lib/lazyregexp"
	"fleet/node/lib/sleep"
	"fleet/node/peer/rpc"
	"fleet/node/system/process"
	"fleet/node/system/wua"
)

// tools runs the programs of a host.
type tools struct {
	log  io.Writer // receives the output of programs that make changes
	env  []string
	root string // file system root; empty except in tests and exports

	foreign  bool      // root imitates another host, and the programs are this machine's
	snapshot *Snapshot // replaces the repositories; may be nil

	options map[string][]string // first arguments, by program
	workdir string
	peers   pkgshare.Fetch
	windows *windowsHost // nil on other systems

	// permitted asks the leader for permission to install. It may be nil.
	permitted func(context.Context, rpc.PatchBeginRequest) (rpc.PatchBeginResponse, error)
}

// path locates a file of the host.
func (t *tools) path(name string) string { return filepath.Join(t.root, name) }

func (t *tools) toolbox() *tools { return t }

// programs is the search path for system programs.
var programs = []string{"/usr/local/sbin", "/usr/local/bin", "/usr/sbin", "/usr/bin", "/sbin", "/bin"}

// find returns the path of a system program, or "".
func (t *tools) find(name string) string {
	if runtime.GOOS == "windows" { // any user can create \usr\bin there
		return ""
	}
	for _, dir := range programs {
		path := filepath.Join(dir, name)
		if !t.foreign {
			path = t.path(path)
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
}

const (
	maxRead    = 64 << 20 // bytes of a program's output that are read
	maxError   = 4 << 10  // bytes from the end of stderr that go into an error
	maxSummary = 600      // bytes of an errorSummary
)

// toolError is a program that failed.
type toolError struct {
	what, message string
	code          int
}

func (e *toolError) Error() string {
	if e.message == "" {
		return fmt.Sprintf("%s: exit code %d", e.what, e.code)
	}
	return e.what + ": " + e.message
}

// failedWith reports whether a program failed with a message that contains one of texts.
func failedWith(err error, texts ...string) bool {
	var t *toolError
	return errors.As(err, &t) && slices.ContainsFunc(texts, func(s string) bool { return strings.Contains(t.message, s) })
}

// read runs a program and returns its standard output. It waits for package manager locks.
func (t *tools) read(ctx context.Context, args ...string) (string, error) {
	out, _, err := t.readBoth(ctx, args...)
	return out, err
}

// readBoth also returns the end of the standard error, for programs that report errors
// and still exit with 0.
func (t *tools) readBoth(ctx context.Context, args ...string) (stdout, stderr string, err error) {
	err = retryWhileLocked(ctx, func() error {
		stdout, stderr, err = t.start(ctx, maxRead, nil, args...)
		return err
	})
	return stdout, stderr, err
}

// do runs a program and logs its output. It waits for package manager locks.
func (t *tools) do(ctx context.Context, args ...string) error {
	return retryWhileLocked(ctx, func() error { return t.once(ctx, args...) })
}

// once is like tools.do, but does not wait for package manager locks.
func (t *tools) once(ctx context.Context, args ...string) error {
	_, _, err := t.start(ctx, 0, t.log, args...)
	return err
}

type writerFunc func([]byte) (int, error)

func (f writerFunc) Write(b []byte) (int, error) { return f(b) }

// start runs a program. It returns up to limit bytes of stdout (0 for none) and the end of stderr. log may be nil.
func (t *tools) start(ctx context.Context, limit int, log io.Writer, args ...string) (stdout, stderr string, _ error) {
	program := args[0]
	if !filepath.IsAbs(program) {
		program = t.find(args[0])
		if program == "" {
			return "", "", fleet.Errorf(fleet.NotFound, "%s is not installed on this host", args[0])
		}
	}
	env := batchEnv
	if t.windows != nil {
		env = os.Environ()
	}

	spec := process.Spec{
		Args:        slices.Concat([]string{program}, t.options[args[0]], args[1:]),
		Env:         slices.Concat(env, t.env),
		Mark:        os.Getenv(process.MarkVariable),
		Stdout:      log,
		Stderr:      log,
		Grace:       time.Minute,
		Dir:         t.workdir,
		KeepReading: true, // a package's script can start a daemon without redirecting its output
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
		err = &toolError{what: what, message: errorSummary(tail), code: exit.Code}
	case limit > 0 && out.Truncated:
		err = fmt.Errorf("%s: output exceeds the size limit", what)
	case exit.Output != nil:
		err = fmt.Errorf("%s: %w", what, exit.Output)
	}
	return out.String(), errs.String(), err
}

// dnfProgress matches the lines with which dnf5 reports progress on stderr.
var dnfProgress = lazyregexp.New(`% \|.*\| +\S+s$|^-+$|` +
	`^(Updating and loading repositories|Repositories loaded|Total size of inbound|After this operation|` +
	`Running transaction|>>> (Running|Finished) )`)

// errorSummary extracts the error lines from a program's stderr, or all lines if none is
// marked as an error.
func errorSummary(text string) string {
	var errs, all []string
	isCause := false // dpkg prints the cause of a package error on the next line
	for line := range strings.Lines(text) {
		// The explanation of apt's solver continues on indented lines.
		last := len(errs) - 1
		inExplanation := last >= 0 && strings.HasPrefix(errs[last], unsatisfiable)
		if inExplanation && line[0] == ' ' {
			errs[last] += " " + oneSpace(line)
			continue
		}

		line = strings.TrimSpace(line)
		const dnfHeading = "Error:"
		if line == "" || line == dnfHeading || dnfProgress.MatchString(line) {
			continue
		}
		all = append(all, line)

		message, marked := strings.CutPrefix(line, "E: ")
		aptError := marked && !strings.HasPrefix(message, "Sub-process") // that one has only an exit code
		if isCause || aptError {
			errs = append(errs, message)
		}
		isCause = strings.HasPrefix(line, "dpkg: error processing ")
	}

	if len(errs) == 0 {
		errs = all
	}
	text = strings.Join(slices.Compact(errs), "; ")
	if len(text) > maxSummary {
		text = strings.ToValidUTF8(text[:maxSummary], "") + "..."
	}
	return text
}

// packageError returns the part of errs that mentions a package, or else the first error.
func packageError(name string, errs ...error) string {
	name, _ = splitID(name)
	for _, err := range errs {
		if err == nil {
			continue
		}
		for part := range strings.FieldsFuncSeq(err.Error(), func(r rune) bool { return r == ';' || r == '\n' }) {
			if strings.Contains(part+" ", " "+name+" ") {
				return strings.TrimSpace(part)
			}
		}
	}
	return errs[0].Error()
}

// lockTime is how long to wait for another process to unlock the package database.
const lockTime = 5 * time.Minute

// locked reports whether err means that another program holds the package database lock.
func locked(err error) bool {
	return failedWith(err, slices.Concat(aptLocked, rpmLocked)...) || errors.Is(err, wua.ErrBusy)
}

// retryWhileLocked retries f while another program holds the lock, for up to lockTime.
func retryWhileLocked(ctx context.Context, f func() error) error {
	deadline := time.Now().Add(lockTime)
	for {
		err := f()
		if !locked(err) || time.Now().After(deadline) {
			return err
		}
		if !sleep.For(ctx, 2*time.Second) {
			return errors.Join(err, context.Cause(ctx))
		}
	}
}
