package converge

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

	"fleet/node/command/runcmd"
	"fleet/node/document"
	"fleet/node/system/process"
)

// SystemPath returns the directories that have the system's programs.
func SystemPath() []string {
	dirs := []string{"/usr/local/sbin", "/usr/local/bin", "/usr/sbin", "/usr/bin", "/sbin", "/bin"}
	if runtime.GOOS == "darwin" { // Homebrew gives /usr/local to a user
		return dirs[2:]
	}
	return dirs
}

// LookPath returns the path of a program, or "".
func (h Host) LookPath(program string) string {
	for _, dir := range h.Path {
		path := filepath.Join(dir, program)
		if info, err := os.Stat(path); err == nil && info.Mode().IsRegular() && info.Mode()&0o111 != 0 {
			return path
		}
	}
	return ""
}

// ExitError is a program's exit code, with the end of its stderr.
type ExitError struct {
	Program string
	Code    int
	Stderr  string
}

func (e *ExitError) Error() string {
	lines := strings.Split(strings.TrimSpace(e.Stderr), "\n")
	return strings.TrimSuffix(fmt.Sprintf("%s exited with code %d: %s", e.Program, e.Code, lines[len(lines)-1]), ": ")
}

// ExitCode returns the code of an ExitError, 0 for nil, and otherwise -1.
func ExitCode(err error) int {
	if e, ok := errors.AsType[*ExitError](err); ok {
		return e.Code
	}
	if err != nil {
		return -1
	}
	return 0
}

// MaxOutput is how many bytes of a program's output are kept.
const MaxOutput = 16 << 20

// Environment returns base without the document's parameters, and with the C locale.
func Environment(base []string) []string {
	env := slices.DeleteFunc(slices.Clone(base), func(v string) bool {
		return strings.HasPrefix(v, "LC_ALL=") || strings.HasPrefix(v, document.EnvPrefix) // parameters can hold secrets
	})
	return append(env, "LC_ALL=C")
}

// Read runs a program that changes nothing, and returns its stdout, also with an ExitError.
func (s *Step) Read(ctx context.Context, program string, args ...string) (string, error) {
	return s.Feed(ctx, "", program, args...)
}

// Feed is like Step.Read, but writes input to the program's stdin. Unlike a program started by
// Step.Run, this one does not outlive the agent.
func (s *Step) Feed(ctx context.Context, input, program string, args ...string) (string, error) {
	path := s.Host.LookPath(program)
	if path == "" {
		return "", fmt.Errorf("%s is not installed", program)
	}

	spec := process.Spec{Args: append([]string{path}, args...), Env: Environment(s.Env)}
	if input != "" {
		r, w, err := os.Pipe()
		if err != nil {
			return "", err
		}
		spec.Stdin = r
		go func() { // ends when the program has read it or is gone
			defer w.Close()
			_, _ = io.WriteString(w, input) // the exit code reports a failure
		}()
	}

	stdout, stderr, exit, err := process.Output(ctx, spec, process.Capture{Stdout: MaxOutput, Stderr: MaxOutput})
	switch {
	case err != nil:
	case exit.Cancelled:
		err = fmt.Errorf("%s was stopped", program)
	case exit.Code != 0:
		err = &ExitError{program, exit.Code, stderr.String()}
	case stdout.Truncated:
		err = fmt.Errorf("the output of %s exceeds %d bytes", program, MaxOutput)
	}
	return stdout.String(), err
}

// Run runs a program that changes the host. Args[0] is its name. Its stdout goes to the step's
// stderr, so that stdout has only the report.
func (s *Step) Run(ctx context.Context, spec process.Spec) error {
	program := spec.Args[0]
	spec.Args = slices.Clone(spec.Args)
	if !filepath.IsAbs(program) {
		spec.Args[0] = s.Host.LookPath(program)
		if spec.Args[0] == "" {
			return fmt.Errorf("%s is not installed", program)
		}
	}

	stderr := process.Buffer{Limit: MaxOutput}
	spec.Env = append(Environment(s.Env), spec.Env...)
	spec.Stdout = s.Stderr
	spec.Stderr = io.MultiWriter(s.Stderr, &stderr)

	// The keeper process enforces the timeout even if the agent exits.
	if deadline, ok := ctx.Deadline(); ok && spec.Timeout == 0 {
		spec.Timeout = max(time.Until(deadline), time.Second)
	}

	switch exit, err := s.Start(ctx, spec); {
	case err != nil:
		return err
	case exit.Cancelled || exit.TimedOut:
		return fmt.Errorf("%s was stopped", program)
	case exit.Code != 0:
		return &ExitError{program, exit.Code, stderr.String()}
	}
	return nil
}

// DetachedTimeout limits work that belongs to no step, such as a command of a rollback.
const DetachedTimeout = 2 * time.Minute

// RunDetached runs a program that belongs to no step.
func (h Host) RunDetached(ctx context.Context, args []string) error {
	if len(args) == 0 {
		return errors.New("empty command")
	}
	ctx, cancel := context.WithTimeout(ctx, DetachedTimeout)
	defer cancel()
	_, err := h.DetachedStep().Read(ctx, args[0], args[1:]...)
	return err
}

// DetachedStep returns a step that belongs to no document. It supports only Read and Feed.
func (h Host) DetachedStep() *Step {
	return &Step{Host: h, Task: &runcmd.Task{Env: []string{"PATH=" + strings.Join(h.Path, ":")}}}
}
