package services

// A running unit counts as up only once it has run for some time without a restart. The times are
// those of patching. They include what the unit has already run, so a steady unit causes no wait.

import (
	"context"
	"fmt"
	"path"
	"strconv"
	"strings"
	"time"

	"fleet/node/feature/resource/converge"
	"fleet/node/system/service"
)

// How long a unit must have run.
const (
	quickSettle   = 3 * time.Second  // before other checks, which may need to roll a change back soon
	serviceSettle = 10 * time.Second // by default
	canarySettle  = time.Minute      // on a rollout's canary
	crashSettle   = time.Minute      // after systemd has restarted it, which may be a crash loop
	maxSettle     = time.Hour
)

// defaultSettle returns how long a step's unit must have run, unless the step says otherwise.
func defaultSettle(ctx context.Context, s *converge.Step) time.Duration {
	// The watch must not make a step exceed a short timeout, so it leaves the step some seconds.
	deadline, limited := ctx.Deadline()
	fits := func(settle time.Duration) bool { return !limited || time.Until(deadline) > settle+2*quickSettle }

	switch {
	case s.Canary && fits(canarySettle):
		return canarySettle
	case fits(serviceSettle):
		return serviceSettle
	}
	return quickSettle
}

// settleTime returns the input watchSeconds, or its default.
func settleTime(ctx context.Context, s *converge.Step) (time.Duration, error) {
	text, err := s.Text("watchSeconds")
	if err != nil || text == "" {
		return defaultSettle(ctx, s), err
	}

	limit := int(maxSettle.Seconds())
	seconds, err := strconv.Atoi(strings.TrimSpace(text))
	if err != nil || seconds < 1 || seconds > limit {
		return 0, fmt.Errorf("input watchSeconds: invalid value %.40q: expected a number from 1 to %d", text, limit)
	}
	return time.Duration(seconds) * time.Second, nil
}

// timeToProve returns how much longer a running unit must run to count as stable. It can be negative.
func (s *unitStep) timeToProve() time.Duration {
	if s.unit["SubState"] == "exited" { // it stays active without a process
		return 0
	}

	settle := s.settle
	if path.Ext(s.unit["Id"]) != ".service" { // a socket, timer or path fails at once, or not at all
		settle = quickSettle
	}
	if n := s.unit["NRestarts"]; n != "" && n != "0" {
		settle = max(settle, crashSettle)
	}
	return settle - s.unit.Uptime()
}

// checkStaysUp fails unless the unit runs, and is stable by the same test as after patching. It waits only
// if the unit has started recently.
func (s *unitStep) checkStaysUp(ctx context.Context) (err error) {
	first := s.unit
	var unstable []service.Problem
	if rest := s.timeToProve(); first.Running() && rest > 0 {
		unstable, err = Systemd(s.step).AwaitStable(ctx, service.Expectation{Services: []string{first["Id"]}, Period: rest})
		if err != nil {
			return err
		}
		if err := s.load(ctx, first["Id"]); err != nil {
			return err
		}
	}

	problem := "the service did not stay running: " + s.unit.String()
	switch {
	case s.unit.Running() && len(unstable) == 0:
		return nil
	case s.unit["SubState"] == "exited":
		problem = "the service did not stay running: its process has exited"
	case !s.unit.Stopped():
		problem = "the service did not stay running: it keeps restarting"
	case !first.Running() && s.unit["ConditionResult"] == "no":
		problem = "it exited at once, or a start condition is not met"
	}
	return fmt.Errorf("%s (see journalctl -u %s)", problem, first["Id"])
}

// CheckStarted fails unless u, which has just been restarted, survives its first seconds.
func CheckStarted(ctx context.Context, s *converge.Step, u service.Unit) error {
	v := &unitStep{step: s, unit: u, settle: quickSettle}
	return v.checkStaysUp(ctx)
}

// CheckStaysUp fails unless the named unit is running, and stays up as fleet:service requires by default.
func CheckStaysUp(ctx context.Context, s *converge.Step, name string) error {
	v := &unitStep{step: s, settle: defaultSettle(ctx, s)}
	if err := v.load(ctx, name); err != nil {
		return err
	}
	return v.checkStaysUp(ctx)
}
