package service

// On macOS, the upgrade guard is a second launchd daemon. launchd starts it at boot for as long as
// its service file exists.

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"strings"

	"fleet/node/lib/sleep"
)

const (
	launchdGuardLabel  = launchdLabel + "-upgrade"
	launchdGuardTarget = "system/" + launchdGuardLabel
	launchdGuardPlist  = "/Library/LaunchDaemons/" + launchdGuardLabel + ".plist"
)

// guardPlistTemplate has placeholders for the label, the arguments and the log. Its KeepAlive
// restarts the guard only after a failure.
const guardPlistTemplate = `<?xml version="1.0" encoding="UTF-8"?>
<!DOCTYPE plist PUBLIC "-//Apple//DTD PLIST 1.0//EN" "http://www.apple.com/DTDs/PropertyList-1.0.dtd">
<plist version="1.0">
<dict>
	<key>Label</key>
	<string>%s</string>
	<key>ProgramArguments</key>
	<array>
%s	</array>
	<key>RunAtLoad</key>
	<true/>
	<key>KeepAlive</key>
	<dict>
		<key>SuccessfulExit</key>
		<false/>
	</dict>
	<key>StandardErrorPath</key>
	<string>%s</string>
</dict>
</plist>
`

var _ UpgradeManager = (*launchd)(nil)

// CheckMainPID returns an error unless pid is the service's process.
func (l *launchd) CheckMainPID(ctx context.Context, pid int) error {
	agent, err := l.listedJob(ctx, launchdLabel)
	if err != nil {
		return err
	}
	if agent.PID != pid {
		return errNotTheService
	}
	return nil
}

// listedJob returns a job's row in "launchctl list", or the zero value if the job is not loaded.
func (l *launchd) listedJob(ctx context.Context, label string) (LaunchdJob, error) {
	out, err := l.ctl(ctx, "list")
	if err != nil {
		return LaunchdJob{}, err
	}
	for row := range strings.SplitSeq(string(out), "\n") {
		if listed, ok := ParseLaunchdJob(row); ok && listed.Label == label {
			return listed, nil
		}
	}
	return LaunchdJob{}, nil
}

// Program returns the path of the service's binary.
func (l *launchd) Program() string { return l.path(launchdProgram) }

// Output runs a program and returns its stdout.
func (l *launchd) Output(ctx context.Context, args ...string) ([]byte, error) {
	return l.run(ctx, args...)
}

// AllowToRun does nothing, because macOS has neither SELinux nor fapolicyd.
func (l *launchd) AllowToRun(context.Context, string) error { return nil }

// Guard writes and loads the guard's service, replacing any from an earlier upgrade.
func (l *launchd) Guard(ctx context.Context, args []string) error {
	elements, err := plistArguments(args)
	if err != nil {
		return err
	}
	text := fmt.Sprintf(guardPlistTemplate, launchdGuardLabel, elements, launchdLog)

	// Unload an earlier guard first. If it is still running, it could remove the new file.
	if err := l.unload(ctx, launchdGuardTarget); err != nil {
		return err
	}
	if err := replaceFile(l.path(launchdGuardPlist), strings.NewReader(text), 0o644, nil); err != nil {
		return fmt.Errorf("write the guard's service file: %w", err)
	}

	if err := l.startGuard(ctx); err != nil {
		cleanupErr := l.removeGuard(ctx)
		return fmt.Errorf("start the guard: %w", errors.Join(err, cleanupErr))
	}
	return nil
}

// startGuard loads the guard's service. A daemon cannot report to launchd that it is ready, so the
// guard counts as ready once two polls in a row find the same process.
func (l *launchd) startGuard(ctx context.Context) error {
	if _, err := l.ctl(ctx, "bootstrap", "system", l.path(launchdGuardPlist)); err != nil {
		return err
	}

	ctx, cancel := context.WithTimeoutCause(ctx, guardStartTimeout, errGuardTimeout)
	defer cancel()
	lastPID := 0
	for sleep.For(ctx, launchdPoll) {
		guard, err := l.listedJob(ctx, launchdGuardLabel)
		if err != nil {
			return err
		}
		if guard.Running() && guard.PID == lastPID {
			return nil
		}
		lastPID = guard.PID
	}
	return context.Cause(ctx)
}

// Unguard removes the guard's service file. Unloading the job would kill the guard, so it stays
// loaded, without a process, until the next boot or upgrade.
func (l *launchd) Unguard(context.Context) error {
	err := os.Remove(l.path(launchdGuardPlist))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}

// removeGuard stops the guard and removes its service, if there is one.
func (l *launchd) removeGuard(ctx context.Context) error {
	if err := l.Unguard(ctx); err != nil {
		return err
	}
	return l.unload(ctx, launchdGuardTarget)
}
