package service

// This file starts, stops and inspects the agent's service on macOS, by running launchctl. A service
// is "loaded" once launchd has read its service file, whether or not its process is running.

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"fleet/node/fleet"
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

// Commands returns the shell commands that restart the service and show its log.
func (l *launchd) Commands() (restart, logs string) {
	return "sudo launchctl kickstart -k " + launchdTarget, "less " + launchdLog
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
