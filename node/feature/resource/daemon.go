package resource

// The fleet:service action on Windows and macOS.

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"strings"
	"time"

	"fleet/node/document"
	"fleet/node/lib/sleep"
)

// A daemon is a Windows service or a launchd job. start and stop can return before they take effect.
type daemon interface {
	status(ctx context.Context) (daemonStatus, error)
	setEnabled(ctx context.Context, on bool) error
	start(ctx context.Context) error
	stop(ctx context.Context) error
}

// States of a daemon. daemonStatus.active is false only in daemonStopped and, on Windows,
// daemonFailed.
const (
	daemonRunning = "running"
	daemonStopped = "stopped"
	daemonFailed  = "failed"
	daemonPending = "starting or stopping"
)

type daemonStatus struct {
	missing bool
	state   string
	active  bool // there is something to stop
	pid     int

	startup string // how it starts, in the system's terms
	enabled bool   // it starts at boot
	barred  bool   // once stopped, it cannot start until it is enabled
	orphan  bool   // once stopped, fleet could not find it again
}

type daemonGoal struct{ start, stop, enable, disable bool }

const daemonPoll = 200 * time.Millisecond

// daemonSettle is how long a started daemon must stay up. Tests replace it.
var daemonSettle = serviceSettle

var (
	errNoService = errors.New("the service does not exist")
	errBarred    = errors.New("the service is disabled, so it cannot be started; enable it first")
)

// serviceName checks a name, and returns it as this system's service manager expects it.
func serviceName(name string) (string, error) {
	if runtime.GOOS == "linux" {
		return document.ServiceUnit(name)
	}
	name = strings.TrimSpace(name)
	if !document.IsDaemonName(name) {
		return "", fmt.Errorf("invalid service %.80q: expected one service name, without wildcards", name)
	}
	return name, nil
}

func isAgent(name string) bool {
	switch runtime.GOOS {
	case "windows":
		return strings.EqualFold(name, "fleet")
	case "darwin":
		return strings.EqualFold(name, "local.fleet")
	}
	return name == agentUnit
}

func ensureDaemon(ctx context.Context, s *step, d daemon, want daemonGoal) error {
	st, err := settledStatus(ctx, d)
	start := want.start && st.state != daemonRunning
	switch {
	case err != nil:
	case st.missing && !want.start && !want.enable:
		return nil
	case st.missing && s.check: // an earlier step may install it
		return s.change("the service does not exist yet", nil)
	case st.missing:
		err = errNoService
	case start && st.barred && !st.active && !want.enable:
		err = errBarred
	}
	if err != nil {
		return fmt.Errorf("%s: %w", s.subject, err)
	}

	// launchd cannot load a disabled job, so enabling comes first and disabling last.
	changes := []struct {
		needed    bool
		verb, was string
		do        func() error
	}{
		{want.enable && !st.enabled, "enable", st.startup, func() error { return d.setEnabled(ctx, true) }},
		{start, "start", st.state, func() error { return startDaemon(ctx, d) }},
		{want.stop && st.active, "stop", st.state, func() error { return stopDaemon(ctx, d) }},
		{want.disable && st.enabled, "disable", st.startup, func() error { return d.setEnabled(ctx, false) }},
	}
	for _, c := range changes {
		if !c.needed {
			continue
		}
		if err := s.change(fmt.Sprintf("%s (was %s)", c.verb, c.was), c.do); err != nil {
			return err
		}
	}
	return nil
}

func awaitDaemon(ctx context.Context, d daemon, done func(daemonStatus) bool) (daemonStatus, error) {
	began := time.Now()
	for {
		st, err := d.status(ctx)
		if err != nil || done(st) {
			return st, err
		}
		if time.Since(began) > serviceWait {
			return st, fmt.Errorf("the service is still %s after %s", st.state, serviceWait)
		}
		if !sleep.For(ctx, daemonPoll) {
			return st, context.Cause(ctx)
		}
	}
}

// settledStatus waits for a start or stop that is in progress.
func settledStatus(ctx context.Context, d daemon) (daemonStatus, error) {
	return awaitDaemon(ctx, d, func(st daemonStatus) bool { return st.state != daemonPending })
}

func startDaemon(ctx context.Context, d daemon) error {
	if err := d.start(ctx); err != nil {
		return fmt.Errorf("the service failed to start: %w", err)
	}

	first, err := settledStatus(ctx, d)
	if err != nil {
		return err
	}
	if !sleep.For(ctx, daemonSettle) {
		return context.Cause(ctx)
	}
	switch st, err := d.status(ctx); {
	case err != nil:
		return err
	case st.state != daemonRunning:
		return fmt.Errorf("the service did not stay running: %s", st.state)
	case first.pid != 0 && st.pid != first.pid:
		return errors.New("the service did not stay running: it keeps restarting")
	}
	return nil
}

func stopDaemon(ctx context.Context, d daemon) error {
	if err := d.stop(ctx); err != nil {
		return fmt.Errorf("the service failed to stop: %w", err)
	}
	_, err := awaitDaemon(ctx, d, func(st daemonStatus) bool { return !st.active })
	return err
}

// restartDaemon stops and starts a daemon. It fails before stopping one that could not be
// started again.
func restartDaemon(ctx context.Context, d daemon) error {
	st, err := settledStatus(ctx, d)
	switch {
	case err != nil:
	case st.barred:
		err = errBarred
	case st.orphan:
		err = errors.New("the launchd job has no property list named after its label, so it cannot be loaded again")
	case st.active:
		err = stopDaemon(ctx, d)
	}

	if err != nil {
		return err
	}
	return startDaemon(ctx, d)
}
