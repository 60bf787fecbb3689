package services

// This file starts and stops a systemd unit, for the action fleet:service. s.unit holds the
// properties from systemctl show. Step.Change reports a change, and makes it unless this is a dry
// run.

import (
	"context"
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"
	"time"

	"fleet/node/feature/resource/converge"
	"fleet/node/lib/sleep"
	"fleet/node/system/service"
)

// stop also stops the unit's sockets, since the next connection would start it again.
func (s *unitStep) stop(ctx context.Context) error {
	for _, name := range strings.Fields(s.unit["TriggeredBy"]) {
		if path.Ext(name) != ".socket" {
			continue
		}
		socket, err := ShowUnit(ctx, s.step, name)
		if err != nil {
			return s.wrap(err)
		}
		if !socket.Stopped() {
			if err := s.step.Change("stop "+name, func() error { return s.systemctl(ctx, "stop", "--", name) }); err != nil {
				return err
			}
		}
	}

	was := s.unit.String()
	if s.unit.Stopped() {
		if !s.hasQueuedJob(ctx, "start") {
			return nil
		}
		was = "waiting to start"
	}
	return s.step.Change(fmt.Sprintf("stop (was %s)", was), func() error { return s.systemctl(ctx, "stop", "--", s.unit["Id"]) })
}

// hasQueuedJob reports whether systemd has a job of a type for the unit, which waits for other units.
// If the jobs cannot be listed, it assumes that the unit's job is of that type.
func (s *unitStep) hasQueuedJob(ctx context.Context, typ string) bool {
	if s.unit["Job"] == "" {
		return false
	}
	jobs, err := s.step.Read(ctx, "systemctl", "list-jobs", "--no-legend", "--", s.unit["Id"])
	return err != nil || slices.Contains(strings.Fields(jobs), typ)
}

// isStarting reports whether the unit is starting, and not just waiting for an automatic restart.
func (s *unitStep) isStarting() bool {
	return s.unit["ActiveState"] == "activating" && !strings.HasPrefix(s.unit["SubState"], "auto-restart")
}

func (s *unitStep) start(ctx context.Context) error {
	id := s.unit["Id"]

	// A unit that is still starting, as at boot, has not drifted.
	began := time.Now()
	for s.isStarting() && time.Since(began) < serviceWait {
		if err := s.loadAfter(ctx, time.Second); err != nil {
			return s.wrap(err)
		}
	}

	if s.unit.Running() && !s.hasQueuedJob(ctx, "stop") {
		return s.wrap(s.checkStaysUp(ctx)) // it may have just started, or be between two crashes
	}

	if err := s.prepare(ctx); err != nil {
		return s.wrap(err)
	}
	if IsJob(s.unit) {
		return s.wrap(errors.New("a oneshot unit without RemainAfterExit cannot be kept running; set only Enabled, or name its timer"))
	}

	what := fmt.Sprintf("start (was %s)", s.unit)
	return s.step.Change(what, func() error { return s.startAndWatch(ctx, id) })
}

// startAndWatch starts the unit, and fails unless it keeps running.
func (s *unitStep) startAndWatch(ctx context.Context, id string) error {
	// systemd refuses to start a unit that has failed too often, until it is reset.
	if s.unit["ActiveState"] == "failed" {
		if err := s.systemctl(ctx, "reset-failed", "--", id); err != nil {
			return err
		}
	}

	if err := s.systemctl(ctx, "start", "--", id); converge.ExitCode(err) > 0 {
		return fmt.Errorf("the service failed to start (see journalctl -u %s)", id)
	} else if err != nil {
		return err
	}

	if err := s.load(ctx, id); err != nil {
		return err
	}
	return s.checkStaysUp(ctx)
}

func (s *unitStep) loadAfter(ctx context.Context, delay time.Duration) error {
	if !sleep.For(ctx, delay) {
		return context.Cause(ctx)
	}
	return s.load(ctx, s.unit["Id"])
}

// IsJob reports whether u is a oneshot unit that never stays active.
func IsJob(u service.Unit) bool { return u["Type"] == "oneshot" && u["RemainAfterExit"] != "yes" }
