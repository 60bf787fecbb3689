package runcmd

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"fleet/node/fleet"
	"fleet/node/system/process"
)

// ActionShell is SSM's plugin that runs shell scripts.
const ActionShell = "aws:runShellScript"

// grace is how long a script may clean up after SIGTERM.
const grace = 5 * time.Second

// After a script exits, the output of its background processes is read until they close
// it or write nothing for outputIdle, and for at most outputLimit.
const (
	outputIdle  = 5 * time.Second
	outputLimit = 30 * time.Second
)

// scriptLimits bound each script. Memory, processes and CPU are limits of the
// command's control group, which the host is configured with.
var scriptLimits = process.Limits{NoCore: true}

// Shell is the plugin of ActionShell: it writes the commands to a file and
// gives it to /bin/sh, or to the interpreter that its first line names (#!).
type Shell struct{}

// Run runs the step's script.
func (Shell) Run(ctx context.Context, t *Task) Outcome {
	in, err := parseScriptInputs(t.Step)
	if err != nil {
		return failed("%v", err)
	}
	return runScript(ctx, t, in)
}

// shellOutcome converts a script's exit status to an Outcome.
func shellOutcome(ctx context.Context, exit process.Exit, timeout time.Duration, limits process.Limits) Outcome {
	o := Outcome{State: fleet.Success, Code: int32(exit.Code)}
	switch {
	case exit.Cancelled:
		o = StoppedOutcome(ctx, int32(exit.Code))
	case exit.TimedOut:
		o.State = fleet.ExecutionTimedOut
		o.Reason = fmt.Sprintf("timed out after %s", timeout)
	case exit.Signal != 0:
		o.State = fleet.Failed
		o.Reason = fmt.Sprintf("ended by signal %d", exit.Signal)
	case o.Code < -1: // Windows documents its error codes in hexadecimal
		o.State = fleet.Failed
		o.Reason = fmt.Sprintf("exit code %d (0x%X)", o.Code, uint32(o.Code))
	case exit.Code != 0:
		o.State = fleet.Failed
		o.Reason = fmt.Sprintf("exit code %d", o.Code)
	case exit.Overrun:
		o.State = fleet.Failed
	}

	var reasons []string
	if o.Reason != "" {
		reasons = append(reasons, o.Reason)
	}
	reasons = append(reasons, exitNotes(exit, limits)...)
	o.Reason = strings.Join(reasons, "; ")
	if exit.Held {
		return o.with(fleet.OutputCut)
	}
	return o
}

// exitNotes describes what happened to a script's processes and output, apart from its exit status.
func exitNotes(exit process.Exit, limits process.Limits) (notes []string) {
	if exit.Held {
		notes = append(notes, fleet.ReasonOutputCut)
	}
	if exit.MemoryKills > 0 {
		note := fmt.Sprintf("killed: memory limit of %s reached by %d of its processes", formatMemory(limits.Memory), exit.MemoryKills)
		notes = append(notes, note)
	}
	if exit.TasksRefused > 0 {
		notes = append(notes, fmt.Sprintf("limit of %d processes reached", limits.Tasks))
	}
	if exit.Overrun {
		notes = append(notes, "its remaining processes were killed")
	}
	if exit.Uncontained != "" {
		notes = append(notes, "it ran without a control group: "+exit.Uncontained)
	}
	if exit.Unbound != "" {
		notes = append(notes, "it ran without these limits: "+exit.Unbound)
	}
	if exit.Survivors > 0 {
		notes = append(notes, fmt.Sprintf("%d of its processes could not be killed: they are blocked in the kernel", exit.Survivors))
	}
	if exit.Output != nil {
		notes = append(notes, fmt.Sprintf("its output was not fully stored: %v", exit.Output))
	}
	return notes
}

// formatMemory formats an amount of memory for display.
func formatMemory(n uint64) string {
	if n < 1<<30 {
		return fmt.Sprintf("%d MiB", n>>20)
	}
	return fmt.Sprintf("%.1f GiB", float64(n)/(1<<30))
}

// workingDirectory resolves a script's working directory. An absolute path is used as is, and
// ~ is the account's home. Other paths are relative to the download directory if an earlier
// step downloaded something, or else to the home.
func workingDirectory(given string, t *Task) (string, error) {
	if filepath.IsAbs(given) {
		return filepath.Clean(given), nil
	}
	below, tilde := strings.CutPrefix(given, "~")

	downloads, err := t.Dir.Stat("downloads")
	hasDownloads := err == nil && downloads.IsDir()
	if hasDownloads && !tilde {
		if given != "" && !filepath.IsLocal(given) {
			return "", fmt.Errorf("workingDirectory %.200q is outside the download directory", given)
		}
		return filepath.Join(t.DirPath, "downloads", given), nil
	}

	home := t.Account.Home
	info, err := os.Stat(home)
	hasHome := err == nil && info.IsDir() && filepath.IsAbs(home)
	switch {
	case given == "" && hasHome:
		return home, nil
	case given == "":
		return filepath.VolumeName(t.DirPath) + string(filepath.Separator), nil
	case tilde && below != "" && below[0] != '/':
		return "", fmt.Errorf(
			"workingDirectory %.200q: only ~ and ~/DIRECTORY are supported, for the home of the user that runs the command", given)
	case !hasHome:
		return "", fmt.Errorf("workingDirectory %.200q is relative to the home of %s, but %.200q is not a directory",
			given, t.Account.Name, home)
	case !filepath.IsLocal("./" + below):
		return "", fmt.Errorf("workingDirectory %.200q is outside the home of %s", given, t.Account.Name)
	}
	return filepath.Join(home, below), nil
}
