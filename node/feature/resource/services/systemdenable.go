package services

// This file sets whether a systemd unit starts at boot, for the action fleet:service. s.unit holds
// the properties from systemctl show. Step.Change reports a change, and makes it unless this is a dry
// run.

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
)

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
	case "disabled":
		s.remarkOnStarters(ctx)
	}
	return nil
}

// remarkOnStarters names the enabled units that start a disabled one at boot, through Wants or Requires.
// A socket or timer does not count, because its service is normally disabled.
func (s *unitStep) remarkOnStarters(ctx context.Context) {
	for name := range strings.FieldsSeq(s.unit["WantedBy"] + " " + s.unit["RequiredBy"]) {
		state, _ := Systemd(s.step).EnabledState(ctx, name) //nolint:errcheck // as in setEnabled, the state decides
		if state == "enabled" {
			s.step.Remark("it is disabled, but %s starts it at boot", name)
		}
	}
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
