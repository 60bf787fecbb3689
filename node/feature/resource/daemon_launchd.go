//go:build unix

package resource

// Jobs in launchd's system domain.

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"

	"fleet/node/system/service"
)

type launchdJob struct {
	step  *step
	label string
	dirs  []string // that may have LABEL.plist
}

// plist returns the path of the job's property list, or "".
func (j launchdJob) plist() string {
	for _, dir := range j.dirs {
		path := filepath.Join(dir, j.label+".plist")
		if _, err := os.Stat(path); err == nil {
			return path
		}
	}
	return ""
}

func (j launchdJob) launchctl(ctx context.Context, args ...string) error {
	_, err := j.step.read(ctx, "launchctl", args...)
	return err
}

// parseLaunchdList finds a job in the output of launchctl list.
func parseLaunchdList(output, label string) (daemonStatus, error) {
	rows, ok := strings.CutPrefix(output, "PID\tStatus\tLabel\n")
	if !ok {
		return daemonStatus{}, errors.New("cannot read the output of launchctl list")
	}

	for line := range strings.Lines(rows) {
		job, ok := service.ParseLaunchdJob(strings.TrimSuffix(line, "\n"))
		if !ok || job.Label != label {
			continue
		}

		st := daemonStatus{state: "loaded", active: true}
		if job.Running() {
			st.state = daemonRunning
			st.pid = job.PID
		} else if job.Failed() {
			st.state = daemonFailed
		}
		return st, nil
	}
	return daemonStatus{state: daemonStopped}, nil
}

// parseLaunchdOverride finds a job in the output of launchctl print-disabled.
func parseLaunchdOverride(output, label string) (disabled, found bool, err error) {
	overrides, ok := service.ParseLaunchdOverrides(output)
	override := overrides[label]
	if !ok || override == service.OverrideUnknown {
		return false, false, errors.New("cannot read the output of launchctl print-disabled")
	}
	return override == service.OverrideDisabled, override != service.OverrideNone, nil
}

func (j launchdJob) disabled(ctx context.Context) (bool, error) {
	out, err := j.step.read(ctx, "launchctl", "print-disabled", "system")
	if err != nil {
		return false, err
	}
	if disabled, found, err := parseLaunchdOverride(out, j.label); found || err != nil || j.plist() == "" {
		return disabled, err
	}

	// Without an override, the property list decides.
	out, err = j.step.read(ctx, "plutil", "-extract", "Disabled", "xml1", "-o", "-", j.plist())
	if exitCode(err) == 1 { // no such key
		return false, nil
	}
	return strings.Contains(out, "<true/>"), err
}

func (j launchdJob) list(ctx context.Context) (daemonStatus, error) {
	out, err := j.step.read(ctx, "launchctl", "list")
	if err != nil {
		return daemonStatus{}, err
	}
	return parseLaunchdList(out, j.label)
}

func (j launchdJob) status(ctx context.Context) (daemonStatus, error) {
	if os.Geteuid() != 0 { // launchctl would list the user's jobs
		return daemonStatus{}, errors.New("managing launchd services requires root")
	}
	st, err := j.list(ctx)
	if err != nil {
		return st, err
	}

	st.orphan = j.plist() == ""
	st.missing = st.orphan && !st.active
	st.startup = "disabled"
	st.barred, err = j.disabled(ctx)
	if !st.barred {
		st.enabled = true
		st.startup = "enabled"
	}
	return st, err
}

func (j launchdJob) setEnabled(ctx context.Context, on bool) error {
	if on {
		return j.launchctl(ctx, "enable", "system/"+j.label)
	}
	return j.launchctl(ctx, "disable", "system/"+j.label)
}

func (j launchdJob) start(ctx context.Context) error {
	st, err := j.list(ctx)
	if err == nil && !st.active {
		err = j.launchctl(ctx, "bootstrap", "system", j.plist())
	}
	if err != nil {
		return err
	}
	return j.launchctl(ctx, "kickstart", "system/"+j.label)
}

// stop unloads the job, because launchd would restart one that was only killed.
func (j launchdJob) stop(ctx context.Context) error {
	const inProgress = 36 // EINPROGRESS
	if err := j.launchctl(ctx, "bootout", "system/"+j.label); exitCode(err) != inProgress {
		return err
	}
	return nil
}
