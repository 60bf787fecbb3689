package services

// This file implements the fleet:service action for systemd: it reads a unit's properties, enables or
// disables it (systemdenable.go), and starts or stops it (systemdstart.go). Drift is a difference
// from the wanted state. Check mode is a dry run, which only reports drift.

import (
	"context"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"fleet/node/feature/resource/converge"
	"fleet/node/system/process"
	"fleet/node/system/service"
)

const (
	agentUnit = "fleet.service"

	serviceWait = time.Minute // for a start or stop that is already in progress
)

// SystemdRuns reports whether systemd manages the host.
func (m *Manager) SystemdRuns() bool {
	_, err := os.Stat(m.SystemdDir)
	return err == nil
}

// Systemd returns a client that runs systemctl for a step.
func Systemd(s *converge.Step) service.Client { return s.Read }

// ShowUnit returns the properties of a unit that the actions use.
func ShowUnit(ctx context.Context, s *converge.Step, name string) (service.Unit, error) {
	u, err := Systemd(s).Show(ctx, "Id,LoadState,ActiveState,SubState,Result,Type,RemainAfterExit,NRestarts,"+
		"InvocationID,ActiveEnterTimestampMonotonic,ConditionResult,NeedDaemonReload,TriggeredBy,WantedBy,RequiredBy,BoundBy,ConsistsOf,Job", name)
	if err == nil && (u["Id"] == "" || u["ActiveState"] == "") {
		err = fmt.Errorf("systemctl reported no state for %s", name)
	}
	return u, err
}

// unitStep is the unit of one step.
type unitStep struct {
	step   *converge.Step
	unit   service.Unit
	settle time.Duration // how long it must have run without a restart
}

// ensureUnit makes one pass over a systemd unit.
func (m *Manager) ensureUnit(ctx context.Context, s *converge.Step, name string, goal Goal) error {
	if !m.SystemdRuns() {
		return fmt.Errorf("%s requires systemd, which is not running on this host", s.Step.Action)
	}
	settle, err := settleTime(ctx, s)
	if err != nil {
		return err
	}

	v := &unitStep{step: s, settle: settle}
	if err := v.load(ctx, name); err != nil {
		return v.wrap(err)
	}

	if v.unit["Id"] == agentUnit && (goal.Stop || goal.Disable) {
		return v.wrap(errOwnService)
	}
	// systemd also stops a unit's dependents.
	dependents := strings.Fields(v.unit["RequiredBy"] + " " + v.unit["BoundBy"] + " " + v.unit["ConsistsOf"])
	if goal.Stop && slices.Contains(dependents, agentUnit) {
		return v.wrap(errOwnService)
	}

	if v.isMissingInCheckMode(goal.Enable, goal.Start) {
		return v.step.Change("the unit does not exist yet", nil)
	}

	if goal.Enable || goal.Disable {
		if err := v.setEnabled(ctx, goal.Enable); err != nil {
			return err
		}
	}
	switch {
	case goal.Stop:
		return v.stop(ctx)
	case goal.Start:
		return v.start(ctx)
	}
	return nil
}

// isMissingInCheckMode reports whether, in check mode, the unit to enable or start does not exist. That
// counts as drift rather than an error, because an earlier step might install the unit in a
// real run.
func (s *unitStep) isMissingInCheckMode(enable, start bool) bool {
	if !s.step.Check || s.unit["LoadState"] != "not-found" {
		return false
	}
	return enable || (start && !s.unit.Running())
}

func (s *unitStep) wrap(err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("%s: %w", s.step.Subject, err)
}

func (s *unitStep) load(ctx context.Context, name string) (err error) {
	s.unit, err = ShowUnit(ctx, s.step, name)
	return err
}

func (s *unitStep) systemctl(ctx context.Context, args ...string) error {
	return s.step.Run(ctx, process.Spec{Args: append([]string{"systemctl", "--no-ask-password"}, args...)})
}

// prepare reloads the unit files, and checks that the unit can be started or enabled. It always
// reloads, because NeedDaemonReload misses a new drop-in directory or overriding unit file.
// A changed file alone is not drift: reloading would not affect the running service.
func (s *unitStep) prepare(ctx context.Context) error {
	dryRun := s.step.Check || s.step.Verifying
	if dryRun {
		if s.unit["NeedDaemonReload"] == "yes" {
			return nil // a dry run cannot reload, and systemd's data is too stale to check
		}
		return s.unit.Usable()
	}

	if _, err := s.step.Read(ctx, "systemctl", "--no-ask-password", "daemon-reload"); err != nil {
		return err
	}
	if err := s.load(ctx, s.unit["Id"]); err != nil {
		return err
	}
	return s.unit.Usable()
}
