package resource

// What every action uses: inputs, reports and programs.

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"time"

	"fleet/node/command/runcmd"
	"fleet/node/document"
	"fleet/node/feature/patch"
	"fleet/node/fleet"
	"fleet/node/spec/actions"
	"fleet/node/system/process"
)

// step is one step of an action.
type step struct {
	*runcmd.Task

	guard   *guard
	subject string // set by the action, such as "service nginx"

	snapshots *patch.Part // may be nil
	file      *fileStep   // set if the action changes files

	check       bool     // only report differences
	verifying   bool     // this is the last pass, which changes nothing
	differences []string // found in this pass
	reported    []string
}

// change calls do to make one change, except in check mode. The description in what must not
// contain secrets.
func (s *step) change(what string, do func() error) error {
	s.differences = append(s.differences, what)
	prefix := fleet.ChangedPrefix
	switch {
	case s.verifying:
		return nil
	case s.check:
		prefix = fleet.WouldChangePrefix
	default:
		if err := do(); err != nil {
			return fmt.Errorf("%s: %w", s.subject, err)
		}
	}

	// A later pass can repeat a change, which is reported only once.
	if line := prefix + s.subject + ": " + what; !slices.Contains(s.reported, line) {
		s.reported = append(s.reported, line)
		fmt.Fprintln(s.Stdout, line)
	}
	return nil
}

// checkInputs rejects inputs other than the action's and the common ones.
func (s *step) checkInputs() error {
	names := actions.All[s.Step.Action].Inputs
	for _, name := range slices.Sorted(maps.Keys(s.Step.Inputs)) {
		if !slices.Contains(names, name) && name != "check" && name != "timeoutSeconds" {
			return fmt.Errorf("%s has no input %.64q; its inputs are %s and check", s.Step.Action, name, strings.Join(names, ", "))
		}
	}
	return nil
}

// texts returns an input that is a list or one value. Absent and "" give nil.
func (s *step) texts(name string) ([]string, error) {
	v := s.Step.Inputs[name]
	switch list := v.(type) {
	case nil:
		return nil, nil
	case []any:
		spelled := make([]any, len(list))
		for i, item := range list {
			spelled[i] = document.Spelled(item)
		}
		v = spelled
	default:
		v = document.Spelled(v)
	}

	texts, ok := document.Strings(v)
	if !ok {
		return nil, fmt.Errorf("input %s: expected a string or a list of strings", name)
	}
	return slices.DeleteFunc(slices.Clone(texts), func(text string) bool { return text == "" }), nil
}

// text returns an input that is one value; "" if it is absent.
func (s *step) text(name string) (string, error) {
	texts, err := s.texts(name)
	if len(texts) > 1 {
		return "", fmt.Errorf("input %s: expected one value", name)
	}
	return strings.Join(texts, ""), err
}

// choice returns an input that has Choices in the action's descriptor.
func (s *step) choice(name, absent string) (string, error) {
	return s.oneOf(name, absent, actions.All[s.Step.Action].Choices[name])
}

func (s *step) oneOf(name, absent string, words []string) (string, error) {
	text, err := s.text(name)
	text = strings.ToLower(strings.TrimSpace(text))
	if text == "" {
		return absent, err
	}
	if !slices.Contains(words, text) {
		return "", fmt.Errorf("input %s: invalid value %.40q: expected %s", name, text, strings.Join(words, ", "))
	}
	return text, err
}

// flag returns an input that is true or false.
func (s *step) flag(name string, absent bool) (bool, error) {
	word, err := s.oneOf(name, "", actions.Flag)
	if word == "" {
		return absent, err
	}
	return word == "true" || word == "yes", err
}

// systemPath is where programs are looked up. Tests replace it.
var systemPath = func() []string {
	dirs := []string{"/usr/local/sbin", "/usr/local/bin", "/usr/sbin", "/usr/bin", "/sbin", "/bin"}
	if runtime.GOOS == "darwin" { // Homebrew gives /usr/local to a user
		return dirs[2:]
	}
	return dirs
}()

// lookPath returns the path of a program, or "".
func lookPath(program string) string {
	for _, dir := range systemPath {
		path := filepath.Join(dir, program)
		if info, err := os.Stat(path); err == nil && info.Mode().IsRegular() && info.Mode()&0o111 != 0 {
			return path
		}
	}
	return ""
}

// exitError is a program's exit code, with the end of its stderr.
type exitError struct {
	program string
	code    int
	stderr  string
}

func (e *exitError) Error() string {
	lines := strings.Split(strings.TrimSpace(e.stderr), "\n")
	return strings.TrimSuffix(fmt.Sprintf("%s exited with code %d: %s", e.program, e.code, lines[len(lines)-1]), ": ")
}

// exitCode returns the code of an exitError, 0 for nil, and otherwise -1.
func exitCode(err error) int {
	if e, ok := errors.AsType[*exitError](err); ok {
		return e.code
	}
	if err != nil {
		return -1
	}
	return 0
}

const maxRead = 16 << 20 // bytes of a program's output

func environment(base []string) []string {
	env := slices.DeleteFunc(slices.Clone(base), func(v string) bool {
		return strings.HasPrefix(v, "LC_ALL=") || strings.HasPrefix(v, document.EnvPrefix) // parameters can hold secrets
	})
	return append(env, "LC_ALL=C")
}

// read runs a program that changes nothing, and returns its stdout, also with an exitError.
func (s *step) read(ctx context.Context, program string, args ...string) (string, error) {
	return s.feed(ctx, "", program, args...)
}

// feed is like step.read, but writes input to the program's stdin. Unlike a program started by
// step.run, this one does not outlive the agent.
func (s *step) feed(ctx context.Context, input, program string, args ...string) (string, error) {
	path := lookPath(program)
	if path == "" {
		return "", fmt.Errorf("%s is not installed", program)
	}

	spec := process.Spec{Args: append([]string{path}, args...), Env: environment(s.Env)}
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

	stdout, stderr, exit, err := process.Output(ctx, spec, process.Capture{Stdout: maxRead, Stderr: maxRead})
	switch {
	case err != nil:
	case exit.Cancelled:
		err = fmt.Errorf("%s was stopped", program)
	case exit.Code != 0:
		err = &exitError{program, exit.Code, stderr.String()}
	case stdout.Truncated:
		err = fmt.Errorf("the output of %s exceeds %d bytes", program, maxRead)
	}
	return stdout.String(), err
}

// run runs a program that changes the host. Args[0] is its name. Its stdout goes to the step's
// stderr, so that stdout has only the report.
func (s *step) run(ctx context.Context, spec process.Spec) error {
	program := spec.Args[0]
	spec.Args = slices.Clone(spec.Args)
	if !filepath.IsAbs(program) {
		spec.Args[0] = lookPath(program)
		if spec.Args[0] == "" {
			return fmt.Errorf("%s is not installed", program)
		}
	}

	stderr := process.Buffer{Limit: maxRead}
	spec.Env = append(environment(s.Env), spec.Env...)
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
		return &exitError{program, exit.Code, stderr.String()}
	}
	return nil
}
