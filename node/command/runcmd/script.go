package runcmd

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"time"

	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/spec/actions"
	"fleet/node/spec/bashism"
	"fleet/node/system/bash"
	"fleet/node/system/fapolicyd"
	"fleet/node/system/process"
)

// Actions whose plugins run scripts, besides ActionShell.
const (
	// ActionPowerShell is SSM's plugin that runs PowerShell scripts.
	ActionPowerShell = "aws:runPowerShellScript"

	// ActionScript is fleet's own plugin. It accepts the inputs of SSM's script plugins, plus
	// environment and shell.
	ActionScript = "fleet:runScript"
)

// PowerShell implements ActionPowerShell. It runs on any platform with PowerShell installed;
// documents restrict platforms with preconditions.
type PowerShell struct{}

// Run runs the step's script.
func (PowerShell) Run(ctx context.Context, t *Task) Outcome {
	in, err := parseScriptInputs(t.Step)
	if err != nil {
		return failed("%v", err)
	}
	in.shell = shellPowerShell
	return runScript(ctx, t, in)
}

// Script is the plugin of ActionScript.
type Script struct{}

// Run runs the step's script.
func (Script) Run(ctx context.Context, t *Task) Outcome {
	in, err := parseScriptInputs(t.Step)
	if err != nil {
		return failed("%v", err)
	}
	return runScript(ctx, t, in)
}

// Values of the "shell" input.
const (
	shellAuto       = "auto"
	shellSh         = "sh"
	shellBash       = "bash"
	shellPowerShell = "powershell"
)

// scriptInputs are the inputs of a step that runs a script.
type scriptInputs struct {
	script  string
	dir     string
	timeout time.Duration
	env     []string
	shell   string // defaults to shellAuto
	desktop bool   // on Windows, use PowerShell 5.1 even if 7 is installed
	keeper  string // the name by which a restarted agent finds the process; see Task.RunScript
}

func parseScriptInputs(s *document.Step) (scriptInputs, error) {
	in := scriptInputs{shell: shellAuto}
	for _, name := range slices.Sorted(maps.Keys(s.Inputs)) {
		if !slices.Contains(actions.All[s.Action].Inputs, name) {
			return in, fmt.Errorf("%s has no input %.64q", s.Action, name)
		}
	}

	lines, ok := document.Strings(s.Inputs["runCommand"])
	if !ok {
		return in, errors.New("runCommand must be a list of strings")
	}
	in.script = strings.Join(lines, "\n") + "\n"
	if strings.TrimSpace(in.script) == "" {
		return in, errors.New("runCommand is empty")
	}

	switch v := s.Inputs["workingDirectory"].(type) {
	case nil:
	case string:
		in.dir = v
	default:
		return in, errors.New("workingDirectory must be a string")
	}

	if v, present := s.Inputs["environment"]; present {
		in.env, ok = document.Strings(v)
		if !ok {
			return in, errors.New("environment must be a list of strings")
		}
		if err := process.CheckCommandEnv(in.env); err != nil {
			return in, err
		}
	}

	if v, present := s.Inputs["shell"]; present {
		in.shell, _ = v.(string) // a non-string becomes "", which is rejected below
		if !slices.Contains([]string{shellAuto, shellSh, shellBash, shellPowerShell}, in.shell) {
			return in, fmt.Errorf("shell must be %s, %s, %s or %s", shellAuto, shellSh, shellBash, shellPowerShell)
		}
	}

	var err error
	in.timeout, err = s.Timeout()
	return in, err
}

// mergeEnv merges a command's own variables into the base environment. The command's take precedence.
func mergeEnv(base, own []string, system string) []string {
	nameOf := func(variable string) string {
		name, _, _ := strings.Cut(variable, "=")
		if system == "windows" { // variable names are case-insensitive
			return strings.ToUpper(name)
		}
		return name
	}

	overridden := make(map[string]bool, len(own))
	for _, s := range own {
		overridden[nameOf(s)] = true
	}

	all := make([]string, 0, len(base)+len(own))
	for _, s := range base {
		if !overridden[nameOf(s)] {
			all = append(all, s)
		}
	}
	return append(all, own...)
}

// RunScript runs a script in the platform's shell, for a plugin that saves its own progress. After an agent
// restart, a call with the same name reattaches to the process, whatever the step has started before.
func (t *Task) RunScript(ctx context.Context, name, script, dir string, env []string, timeout time.Duration) Outcome {
	return runScript(ctx, t, scriptInputs{
		script:  script + "\n",
		dir:     dir,
		timeout: timeout,
		env:     env,
		shell:   shellAuto,
		keeper:  namedPrefix + name,
	})
}

// runScript writes a script to the command's directory and runs it with its interpreter.
func runScript(ctx context.Context, t *Task, in scriptInputs) Outcome {
	dir, err := workingDirectory(in.dir, t)
	if err != nil {
		return failed("%v", err)
	}

	name := fmt.Sprintf("script-%d", t.Number)
	text := bashism.Typed(in.script) // without the mark for bash, so that line numbers are right
	if in.powerShell(runtime.GOOS) {
		// PowerShell runs only .ps1 files, and Windows PowerShell uses the host's code page unless
		// there is a byte order mark.
		name += ".ps1"
		text = "\ufeff" + text
	}
	path := filepath.Join(t.DirPath, name)
	args, err := in.interpreter(runtime.GOOS, path)
	if err != nil {
		return failed("%v", err)
	}

	_ = t.Dir.Remove(name) // exists if the step is being resumed
	if err := process.WriteScript(t.Dir, name, []byte(text), t.Account); err != nil {
		return failed("%v", err)
	}

	spec := t.processSpec(args, in.env, in.timeout)
	spec.Dir = dir
	spec.Kept = in.keeper
	outcome := t.runProcess(ctx, spec)

	const cannotExecute = 126 // the exit code of the shell that starts the script
	runsDirectly := args[0] == path
	if outcome.Code == cannotExecute && runsDirectly && (fapolicyd.Host{}).Running() {
		outcome.Reason += "; fapolicyd may have blocked the script: by default, it lets other users than root run only shell scripts and trusted files"
	}
	return outcome
}

// processSpec describes a process that writes to the step's output. ownEnv overrides the step's variables.
func (t *Task) processSpec(args, ownEnv []string, timeout time.Duration) process.Spec {
	env := t.Env
	windows := runtime.GOOS == "windows"
	if windows {
		// Installers add their programs to the machine's search path. AccountEnv supplies that path
		// only if Env has none, so remove the step's.
		env = slices.DeleteFunc(slices.Clone(env), func(v string) bool {
			return strings.HasPrefix(v, "PATH=") || strings.HasPrefix(v, "PATHEXT=")
		})
	}

	return process.Spec{
		Args:       args,
		Env:        mergeEnv(env, ownEnv, runtime.GOOS),
		AccountEnv: windows,
		Stdout:     t.Stdout,
		Stderr:     t.Stderr,
		Timeout:    timeout,
		Grace:      grace,
		Drain:      outputIdle,
		DrainLimit: outputLimit,
		Limits:     scriptLimits,
	}
}

// runProcess starts a process, and waits for its outcome.
func (t *Task) runProcess(ctx context.Context, spec process.Spec) Outcome {
	exit, err := t.Start(ctx, spec)
	if err != nil {
		return startFailureOutcome(ctx, err)
	}

	o := shellOutcome(ctx, exit, spec.Timeout, t.Limits)
	o.windowsScript = runtime.GOOS == "windows"
	return o
}

// startFailureOutcome returns the outcome of a step whose process did not start or was lost.
func startFailureOutcome(ctx context.Context, err error) Outcome {
	switch {
	case ctx.Err() != nil:
		return StoppedOutcome(ctx, noExitCode)
	case errors.Is(err, process.ErrLost):
		return Outcome{State: fleet.Interrupted, Code: noExitCode, Reason: err.Error()}
	}
	return failed("%v", err)
}

// powerShell reports whether the script runs with PowerShell on goos.
func (in *scriptInputs) powerShell(goos string) bool {
	if in.shell == shellAuto {
		return goos == "windows"
	}
	return in.shell == shellPowerShell
}

var powerShellPaths = []string{"/usr/bin/pwsh", "/usr/local/bin/pwsh", "/opt/microsoft/powershell/7/pwsh", "/snap/bin/pwsh"}

// interpreter returns the command line that runs the script at path. If PowerShell is not
// installed, it returns the arguments along with the error, so that tests can check them on any system.
func (in *scriptInputs) interpreter(goos, path string) ([]string, error) {
	switch {
	case in.powerShell(goos) && goos == "windows":
		shell, err := in.findWindowsPowerShell()

		// Call the script with the & operator instead of -File, so that PowerShellArgs can first set
		// the output encoding. That cannot be prepended to the script, because PowerShell requires
		// "param" and "using" statements to come first.
		const withTerminal = false
		call := "& " + process.PowerShellQuote(path)
		return process.PowerShellArgs(shell, call, withTerminal), err
	case in.powerShell(goos):
		shell, err := firstFile("PowerShell", powerShellPaths)
		return []string{shell, "-NoLogo", "-NoProfile", "-NonInteractive", "-ExecutionPolicy", "Bypass", "-File", path}, err
	case in.shell == shellBash:
		shell, err := bash.Path()
		return []string{shell, path}, err
	case goos == "windows":
		return nil, fmt.Errorf(
			"the shell %s is not available on Windows: quote the whole command for PowerShell, without --stdin or script arguments", in.shell)
	case in.shell == shellAuto && strings.HasPrefix(in.script, "#!"):
		if err := checkShebang(in.script); err != nil {
			return nil, err
		}
		return []string{path}, nil
	}

	shell, err := bash.ShellFor(in.script)
	return []string{shell, path}, err
}

// findWindowsPowerShell returns the newest PowerShell that can run the script on Windows.
func (in *scriptInputs) findWindowsPowerShell() (string, error) {
	if in.desktop || process.NeedsDesktopPowerShell(in.script) {
		return firstFile("Windows PowerShell", []string{process.DesktopPowerShell()})
	}
	return firstFile("PowerShell", process.WindowsPowerShells())
}

// checkShebang returns an error if a script's #! line names an absolute path that does not exist.
// Running the script would fail with an error that does not mention the interpreter.
func checkShebang(script string) error {
	line, _, _ := strings.Cut(strings.TrimPrefix(script, "#!"), "\n")
	words := strings.Fields(line)
	if len(words) == 0 || !filepath.IsAbs(words[0]) {
		return nil
	}

	interpreter := words[0]
	if _, err := os.Stat(interpreter); errors.Is(err, os.ErrNotExist) {
		return fmt.Errorf("the interpreter %.200s in the script's #! line does not exist on this host", interpreter)
	}
	return nil
}

// firstFile returns the first of paths that is an existing regular file.
func firstFile(what string, paths []string) (string, error) {
	for _, p := range paths {
		if info, err := os.Stat(p); err == nil && info.Mode().IsRegular() && filepath.IsAbs(p) {
			return p, nil
		}
	}
	return "", fmt.Errorf("%s is not installed on this host (looked for %s)", what, strings.Join(paths, ", "))
}
