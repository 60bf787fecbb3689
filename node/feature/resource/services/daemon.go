package services

// The fleet:service action on Windows and macOS.

import (
	"context"
	"errors"
	"fmt"
	"time"

	"fleet/node/feature/resource/converge"
	"fleet/node/lib/sleep"
)

// A daemon is a Windows service or a launchd job. start and stop can return before they take effect.
type daemon interface {
	status(ctx context.Context) (DaemonStatus, error)
	setEnabled(ctx context.Context, on bool) error
	start(ctx context.Context) error
	stop(ctx context.Context) error
}

// States of a daemon. DaemonStatus.active is false only in daemonStopped and, on Windows,
// DaemonFailed.
const (
	DaemonRunning = "running"
	daemonStopped = "stopped"
	DaemonFailed  = "failed"
	daemonPending = "starting or stopping"
)

// DaemonStatus is what the service manager reports about a daemon.
type DaemonStatus struct {
	Missing bool
	State   string
	active  bool // there is something to stop
	pid     int

	startup string // how it starts, in the system's terms
	enabled bool   // it starts at boot
	Barred  bool   // once stopped, it cannot start until it is enabled
	orphan  bool   // once stopped, fleet could not find it again
}

const daemonPoll = 200 * time.Millisecond

// ErrMissing is the error for a daemon that is not installed.
var ErrMissing = errors.New("the service does not exist")

var errBarred = errors.New("the service is disabled, so it cannot be started; enable it first")

// EnsureDaemon makes one pass over a daemon.
func (m *Manager) EnsureDaemon(ctx context.Context, s *converge.Step, name string, want Goal) error {
	d := m.daemon(s, name)
	st, err := awaitSettledStatus(ctx, d)
	if err != nil {
		return fmt.Errorf("%s: %w", s.Subject, err)
	}

	start := want.Start && st.State != DaemonRunning
	switch {
	case st.Missing && !want.Start && !want.Enable:
		return nil
	case st.Missing && s.Check: // an earlier step may install it
		return s.Change("the service does not exist yet", nil)
	case st.Missing:
		return fmt.Errorf("%s: %w", s.Subject, ErrMissing)
	case start && st.Barred && !st.active && !want.Enable:
		return fmt.Errorf("%s: %w", s.Subject, errBarred)
	}

	// launchd cannot load a disabled job, so enabling comes first and disabling last.
	changes := []struct {
		needed    bool
		verb, was string
		do        func() error
	}{
		{want.Enable && !st.enabled, "enable", st.startup, func() error { return d.setEnabled(ctx, true) }},
		{start, "start", st.State, func() error { return m.startDaemon(ctx, d) }},
		{want.Stop && st.active, "stop", st.State, func() error { return stopDaemon(ctx, d) }},
		{want.Disable && st.enabled, "disable", st.startup, func() error { return d.setEnabled(ctx, false) }},
	}
	for _, c := range changes {
		if !c.needed {
			continue
		}
		if err := s.Change(fmt.Sprintf("%s (was %s)", c.verb, c.was), c.do); err != nil {
			return err
		}
	}
	return nil
}

func awaitDaemon(ctx context.Context, d daemon, done func(DaemonStatus) bool) (DaemonStatus, error) {
	began := time.Now()
	for {
		st, err := d.status(ctx)
		if err != nil {
			return st, err
		}
		if done(st) {
			return st, nil
		}
		if time.Since(began) > serviceWait {
			return st, fmt.Errorf("the service is still %s after %s", st.State, serviceWait)
		}
		if !sleep.For(ctx, daemonPoll) {
			return st, context.Cause(ctx)
		}
	}
}

// DaemonStatus returns the status of a daemon, once it is neither starting nor stopping.
func (m *Manager) DaemonStatus(ctx context.Context, s *converge.Step, name string) (DaemonStatus, error) {
	return awaitSettledStatus(ctx, m.daemon(s, name))
}

// awaitSettledStatus waits for a start or stop that is in progress.
func awaitSettledStatus(ctx context.Context, d daemon) (DaemonStatus, error) {
	return awaitDaemon(ctx, d, func(st DaemonStatus) bool { return st.State != daemonPending })
}

func (m *Manager) startDaemon(ctx context.Context, d daemon) error {
	if err := d.start(ctx); err != nil {
		return fmt.Errorf("the service failed to start: %w", err)
	}

	first, err := awaitSettledStatus(ctx, d)
	if err != nil {
		return err
	}
	if !sleep.For(ctx, m.DaemonSettle) {
		return context.Cause(ctx)
	}
	switch st, err := d.status(ctx); {
	case err != nil:
		return err
	case st.State != DaemonRunning:
		return fmt.Errorf("the service did not stay running: %s", st.State)
	case first.pid != 0 && st.pid != first.pid:
		return errors.New("the service did not stay running: it keeps restarting")
	}
	return nil
}

func stopDaemon(ctx context.Context, d daemon) error {
	if err := d.stop(ctx); err != nil {
		return fmt.Errorf("the service failed to stop: %w", err)
	}
	_, err := awaitDaemon(ctx, d, func(st DaemonStatus) bool { return !st.active })
	return err
}

// RestartDaemon stops and starts a daemon. It fails before stopping one that could not be
// started again.
func (m *Manager) RestartDaemon(ctx context.Context, s *converge.Step, name string) error {
	d := m.daemon(s, name)
	st, err := awaitSettledStatus(ctx, d)
	switch {
	case err != nil:
		return err
	case st.Barred:
		return errBarred
	case st.orphan:
		return errors.New("the launchd job has no property list named after its label, so it cannot be loaded again")
	}

	if st.active {
		if err := stopDaemon(ctx, d); err != nil {
			return err
		}
	}
	return m.startDaemon(ctx, d)
}
