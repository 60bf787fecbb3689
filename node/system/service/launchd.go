package service

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"strconv"
	"strings"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/bounded"
	"fleet/node/lib/sleep"
	"fleet/node/system/config"
)

// launchd paths and names. The binary is not in /usr/local/bin, which Homebrew often makes
// user-writable: that user could replace a binary that root runs at boot.
const (
	launchdLabel   = "local.fleet"
	launchdTarget  = "system/" + launchdLabel
	launchdPlist   = "/Library/LaunchDaemons/" + launchdLabel + ".plist"
	launchdProgram = "/Library/PrivilegedHelperTools/fleet"
	launchdLog     = "/var/log/fleet.log"
	launchctl      = "/bin/launchctl"
)

// Read limits and timeouts.
const (
	maxPlist           = 64 << 10
	maxLogTail         = 256 << 10
	launchdStopTimeout = 40 * time.Second // the plist's ExitTimeOut plus a margin
	launchdPoll        = 200 * time.Millisecond
)

// launchd is the Manager for macOS.
type launchd struct {
	machine
	// base is launchd's run count before this process last started the service. Status.Restarts
	// excludes those runs.
	base int
}

func (l *launchd) program() program {
	return program{path: l.path(launchdProgram), name: launchdProgram, run: l.run}
}

func (l *launchd) ctl(ctx context.Context, args ...string) ([]byte, error) {
	out, err := l.run(ctx, append([]string{l.path(launchctl)}, args...)...)
	if err != nil {
		return out, fmt.Errorf("launchd: %w", err)
	}
	return out, nil
}

// readPlist reads the service file; content is nil if there is none.
func (l *launchd) readPlist() (facts unitFacts, content []byte, err error) {
	f, err := os.Open(l.path(launchdPlist))
	if errors.Is(err, fs.ErrNotExist) {
		return facts, nil, nil
	}
	if err != nil {
		return facts, nil, fmt.Errorf("read service file: %w", err)
	}
	content, err = bounded.Read(f, maxPlist)
	if err = errors.Join(err, f.Close()); err != nil {
		return facts, nil, fmt.Errorf("read service file: %w", err)
	}
	return parsePlist(content), content, nil
}

// Check returns an error if Install would fail.
func (l *launchd) Check(ctx context.Context, spec Spec) error {
	if os.Geteuid() != 0 && l.root == "" {
		return fleet.Errorf(fleet.Denied, "installing the service requires root").
			WithHint("run the command with sudo, or use --foreground to run the agent as the current user")
	}
	facts, content, err := l.readPlist()
	if err != nil {
		return err
	}
	if content != nil && !facts.ours && !spec.Force {
		return fleet.Errorf(fleet.Conflict, "a service file exists that was not created by fleet: %s", launchdPlist).
			WithHint("remove it, or use --force to replace it")
	}
	const copied = false // the text is discarded, so either value works
	if _, err := renderPlist(spec, config.DefaultFile, copied); err != nil {
		return err
	}
	_, err = l.program().mustCopy(ctx, spec)
	return err
}

// Install writes the binary and the service file. launchd reads the file only on load, so a
// change unloads the service and stops the agent. Start or Restart loads it again.
func (l *launchd) Install(ctx context.Context, spec Spec) error {
	if err := l.Check(ctx, spec); err != nil {
		return err
	}
	before, content, err := l.readPlist()
	if err != nil {
		return err
	}

	copied, err := l.program().install(ctx, spec)
	if err != nil {
		return err
	}
	if before.ours && before.copied { // an earlier installation put it there
		copied = true
	}

	text, err := renderPlist(spec, config.DefaultFile, copied)
	if err != nil {
		return err
	}
	if text != string(content) {
		if err := l.unload(ctx, launchdTarget); err != nil {
			return err
		}
		// launchd rejects a file that is writable by anyone but root.
		if err := replaceFile(l.path(launchdPlist), strings.NewReader(text), 0o644, nil); err != nil {
			return fmt.Errorf("write service file: %w", err)
		}
	}

	// An earlier "disable" persists across reboots.
	_, err = l.ctl(ctx, "enable", launchdTarget)
	return err
}

// job returns launchd's status for the service, and whether it is loaded.
func (l *launchd) job(ctx context.Context) (job, bool) {
	out, err := l.ctl(ctx, "print", launchdTarget)
	if err != nil {
		return job{}, false
	}
	return parseJob(string(out)), true
}

// Start starts the service, with "launchctl bootstrap" if it is not loaded and "launchctl
// kickstart" otherwise.
func (l *launchd) Start(ctx context.Context) error {
	j, loaded := l.job(ctx)
	if !loaded {
		l.base = 0
		_, err := l.ctl(ctx, "bootstrap", "system", l.path(launchdPlist))
		return err
	}
	if !j.running {
		l.base = j.runs
	}
	_, err := l.ctl(ctx, "kickstart", launchdTarget)
	return err
}

// Restart restarts the agent.
func (l *launchd) Restart(ctx context.Context) error {
	j, loaded := l.job(ctx)
	if !loaded {
		return l.Start(ctx)
	}
	l.base = j.runs
	_, err := l.ctl(ctx, "kickstart", "-k", launchdTarget)
	return err
}

// Stop unloads the service until the next boot, because launchd would restart an agent that
// only exited.
func (l *launchd) Stop(ctx context.Context) error { return l.unload(ctx, launchdTarget) }

// Disable unloads the service and keeps it from being loaded at boot.
func (l *launchd) Disable(ctx context.Context) error {
	_, err := l.ctl(ctx, "disable", launchdTarget)
	return errors.Join(err, l.unload(ctx, launchdTarget))
}

// isLoaded reports whether launchd knows a service.
func (l *launchd) isLoaded(ctx context.Context, target string) bool {
	_, err := l.ctl(ctx, "print", target)
	return err == nil
}

// unload waits until launchd has stopped and removed a service. bootout can return earlier,
// and loading fails until it has finished.
func (l *launchd) unload(ctx context.Context, target string) error {
	if !l.isLoaded(ctx, target) {
		return nil
	}
	_, bootoutErr := l.ctl(ctx, "bootout", target) // matters only if the service stays loaded

	ctx, cancel := context.WithTimeout(ctx, launchdStopTimeout)
	defer cancel()
	for {
		// Once ctx is done, the query fails, which looks as if the service were not loaded.
		if !l.isLoaded(ctx, target) && ctx.Err() == nil {
			return nil
		}
		if !sleep.For(ctx, launchdPoll) {
			timedOut := fleet.Errorf(fleet.Unavailable, "launchd has not unloaded %s after %s", target, launchdStopTimeout)
			return errors.Join(timedOut, bootoutErr)
		}
	}
}

// Status combines launchd's status with the service file.
func (l *launchd) Status(ctx context.Context) (Status, error) {
	facts, content, err := l.readPlist()
	if err != nil {
		return Status{}, err
	}
	if content == nil { // not installed
		return Status{}, nil
	}

	st := Status{
		Installed: true,
		File:      launchdPlist,
		Foreign:   !facts.ours,
		Copied:    facts.copied,
		Config:    cmp.Or(facts.config, config.DefaultFile),
		State:     "not loaded",
	}
	if l.exists(launchdProgram) {
		st.Program = launchdProgram
	}
	if j, loaded := l.job(ctx); loaded {
		st.Running = j.running
		st.State = j.state
		st.Result = j.result
		st.Restarts = max(0, j.runs-1-l.base) // the first run is not a restart
	}
	return st, nil
}

// Removes lists what Uninstall removes.
func (l *launchd) Removes(ctx context.Context) ([]string, error) {
	st, err := l.Status(ctx)
	if err != nil {
		return nil, err
	}
	if st.Foreign || !st.Installed {
		return nil, nil
	}

	paths := []string{launchdPlist}
	if st.Copied && l.exists(launchdProgram) {
		paths = append(paths, launchdProgram)
	}
	for _, path := range upgradeFiles(launchdProgram) {
		if st.Copied && l.exists(path) {
			paths = append(paths, path)
		}
	}
	return paths, nil
}

// Uninstall stops the service and removes what Install wrote. The log stays.
func (l *launchd) Uninstall(ctx context.Context) error {
	st, err := l.Status(ctx)
	if err != nil {
		return err
	}
	if !st.Installed {
		return nil
	}
	if st.Foreign {
		return fleet.Errorf(fleet.Conflict, "the service file %s was not created by fleet", st.File).
			WithHint("run launchctl bootout %s, then remove the file", launchdTarget)
	}

	// Remove the upgrade guard first. It rolls back failed upgrades, so it could restore the binary
	// and start the agent again.
	if err := l.removeGuard(ctx); err != nil {
		return err
	}

	removes, err := l.Removes(ctx)
	if err != nil {
		return err
	}
	if err := l.unload(ctx, launchdTarget); err != nil {
		return err
	}
	for _, p := range removes {
		if err := os.Remove(l.path(p)); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("remove: %w", err)
		}
	}
	return nil
}

// Commands returns the shell commands that restart the service and show its log.
func (l *launchd) Commands() (restart, logs string) {
	return "sudo launchctl kickstart -k " + launchdTarget, "less " + launchdLog
}

// Logs returns the last lines of the agent's log file.
func (l *launchd) Logs(_ context.Context, lines int) ([]string, error) {
	b, err := tail(l.path(launchdLog), maxLogTail)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("read the service's log: %w", err)
	}
	text := strings.TrimRight(string(b), "\n")
	if text == "" {
		return nil, nil
	}
	all := strings.Split(text, "\n")
	return all[max(0, len(all)-lines):], nil
}

// tail returns up to size bytes from the end of a file, starting at a line boundary.
func tail(path string, size int64) (b []byte, err error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, f.Close()) }()
	info, err := f.Stat()
	if err != nil {
		return nil, err
	}
	from := max(0, info.Size()-size)
	b, err = io.ReadAll(io.NewSectionReader(f, from, size))
	if from > 0 {
		_, b, _ = bytes.Cut(b, []byte("\n"))
	}
	return b, err
}

// job is the parsed output of "launchctl print". That format is not stable, so any field may
// be missing.
type job struct {
	state   string
	running bool // running or starting
	runs    int
	result  string // reason for the last exit; "" on success
}

// parseJob reads the top-level properties of a service, which look like this:
//
//	state = running
//	runs = 3
//	last exit code = 1
func parseJob(text string) job {
	var j job
	for line := range strings.Lines(text) {
		// Skip nested properties, which are indented by more than one tab.
		if strings.HasPrefix(line, "\t\t") {
			continue
		}
		key, value, _ := strings.Cut(strings.TrimSpace(line), " = ")
		switch key {
		case "state":
			j.state = value
			j.running = value == "running" || value == "spawning" || value == "xpcproxy"
		case "runs":
			j.runs, _ = strconv.Atoi(value) // 0 if the format is unrecognized
		case "last exit code":
			if value != "0" && !strings.HasPrefix(value, "(") { // "(never exited)"
				j.result = "exit code " + value
			}
		case "last terminating signal":
			j.result = "signal " + value
		}
	}
	return j
}
