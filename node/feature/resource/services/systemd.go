package services

// This file implements the fleet:service action for systemd: it reads a unit's properties, enables or
// disables it (systemdenable.go), and starts or stops it (systemdstart.go). Drift is a difference
// from the wanted state. Check mode is a dry run, which only reports drift.

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path"
	"slices"
	"strings"
	"time"

	"fleet/node/feature/resource/converge"
	"fleet/node/lib/sleep"
	"fleet/node/system/process"
	"fleet/node/system/service"
)

const (
	agentUnit = "fleet.service"

	serviceSettle = 3 * time.Second // how long a started service must stay up
	serviceWait   = time.Minute     // for a start or stop that is already in progress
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
		"InvocationID,ConditionResult,NeedDaemonReload,TriggeredBy,WantedBy,RequiredBy,BoundBy,ConsistsOf,Job", name)
	if err == nil && (u["Id"] == "" || u["ActiveState"] == "") {
		err = fmt.Errorf("systemctl reported no state for %s", name)
	}
	return u, err
}

// unitStep is the unit of one step.
type unitStep struct {
	step *converge.Step
	unit service.Unit
}

// ensureUnit makes one pass over a systemd unit.
func (m *Manager) ensureUnit(ctx context.Context, s *converge.Step, name string, goal Goal) error {
	if !m.SystemdRuns() {
		return fmt.Errorf("%s requires systemd, which is not running on this host", s.Step.Action)
	}
	v := &unitStep{step: s}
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

// setEnabled sets whether the unit starts at boot. systemd records that as symbolic links to the unit,
// which it creates as the unit's [Install] section specifies.
func (s *unitStep) setEnabled(ctx context.Context, want bool) error {
	id := s.unit["Id"]
	if s.unit["LoadState"] == "not-found" && !want {
		return nil
	}

	// systemctl also fails for states such as "disabled", so err matters only if there is no state.
	state, err := Systemd(s.step).EnabledState(ctx, id)
	switch state {
	case "":
		if unusable := s.unit.Usable(); unusable != nil {
			err = unusable
		}
		return s.wrap(errors.Join(errors.New("cannot determine whether the unit is enabled"), err))
	case "static", "indirect", "generated", "transient": // the unit has no links of its own to change
		if also := readInstall(id)["Also"]; state == "indirect" && len(also) > 0 {
			return s.setOthersEnabled(ctx, also, want)
		}
		return s.checkStarters(ctx, state, want)
	}

	if want {
		return s.enable(ctx, id, state)
	}
	return s.disable(ctx, id, state)
}

// enable creates the unit's links, unless it has all of them. state is from systemctl is-enabled.
func (s *unitStep) enable(ctx context.Context, id, state string) error {
	if state == "enabled" { // systemd reports this if any one link exists
		missing := missingLinks(id)
		if len(missing) == 0 {
			return nil
		}
		state = "missing " + strings.Join(missing, ", ")
	}

	if err := s.prepare(ctx); err != nil {
		return s.wrap(err)
	}
	what := fmt.Sprintf("enable (was %s)", state)
	return s.step.Change(what, func() error { return s.systemctl(ctx, "enable", "--", id) })
}

// disable removes the unit's links, if it has any. state is from systemctl is-enabled.
func (s *unitStep) disable(ctx context.Context, id, state string) error {
	what := fmt.Sprintf("disable (was %s)", state)
	switch state {
	case "enabled":
		return s.step.Change(what, func() error { return s.systemctl(ctx, "disable", "--", id) })
	case "enabled-runtime":
		return s.step.Change(what, func() error { return s.systemctl(ctx, "disable", "--runtime", "--", id) })
	}
	return nil
}

// checkStarters handles a unit that cannot be enabled directly. It counts as enabled if another
// unit starts it.
func (s *unitStep) checkStarters(ctx context.Context, state string, want bool) error {
	var starters []string
	for name := range strings.FieldsSeq(s.unit["WantedBy"] + " " + s.unit["RequiredBy"] + " " + s.unit["TriggeredBy"]) {
		starterState, _ := Systemd(s.step).EnabledState(ctx, name) //nolint:errcheck // systemctl exits with 1 for these states
		if starterState != "disabled" && starterState != "masked" {
			starters = append(starters, name)
		}
	}

	enabled := len(starters) > 0
	switch {
	case want == enabled:
		return nil
	case want:
		return s.wrap(fmt.Errorf("the unit is %s and cannot be enabled; enable a unit that starts it", state))
	}
	return s.wrap(fmt.Errorf("the unit is %s and cannot be disabled; it is started by %s", state, strings.Join(starters, ", ")))
}

// setOthersEnabled changes the units that an indirect unit lists in Also, as systemctl does.
func (s *unitStep) setOthersEnabled(ctx context.Context, names []string, want bool) error {
	verb, unwantedState := "disable", "enabled"
	if want {
		verb, unwantedState = "enable", "disabled"
	}

	for _, name := range names {
		state, err := Systemd(s.step).EnabledState(ctx, name) // as in setEnabled, the state decides, not err
		if want && (state == "" || state == "masked" || state == "not-found") {
			unusable := fmt.Errorf("cannot enable %s, which starts this unit: it is %s", name, cmp.Or(state, "missing"))
			return s.wrap(errors.Join(unusable, err))
		}
		if state != unwantedState {
			continue
		}
		if name == agentUnit && !want {
			return s.wrap(errOwnService)
		}

		what := fmt.Sprintf("%s %s (was %s)", verb, name, state)
		if err := s.step.Change(what, func() error { return s.systemctl(ctx, verb, "--", name) }); err != nil {
			return err
		}
	}
	return nil
}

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
		if n := s.unit["NRestarts"]; n != "" && n != "0" { // it may be between two crashes
			return s.wrap(s.checkStaysUp(ctx))
		}
		return nil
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

// checkStaysUp fails unless the unit runs now, and still does without a restart after serviceSettle.
func (s *unitStep) checkStaysUp(ctx context.Context) error {
	first := s.unit
	if first.Running() {
		if err := s.loadAfter(ctx, serviceSettle); err != nil {
			return err
		}
	}

	// Each start gets a new InvocationID, so an unchanged one rules out a restart in between.
	problem := "the service did not stay running: " + s.unit.String()
	switch {
	case s.unit.Running() && s.unit["InvocationID"] == first["InvocationID"]:
		return nil
	case !s.unit.Stopped():
		problem = "the service did not stay running: it keeps restarting"
	case !first.Running() && s.unit["ConditionResult"] == "no":
		problem = "it exited at once, or a start condition is not met"
	}
	return fmt.Errorf("%s (see journalctl -u %s)", problem, first["Id"])
}

// IsJob reports whether u is a oneshot unit that never stays active.
func IsJob(u service.Unit) bool { return u["Type"] == "oneshot" && u["RemainAfterExit"] != "yes" }

// CheckStaysUp fails unless u is running, and keeps running for a few seconds without a restart.
func CheckStaysUp(ctx context.Context, s *converge.Step, u service.Unit) error {
	v := &unitStep{step: s, unit: u}
	return v.checkStaysUp(ctx)
}
