package runcmd

// An association without hooks does not drain its host, but can still restart a service. The members of
// a cluster take turns for that. Other changes never wait, so that the last member can still get a new
// SSH key, or have a dead service started.

import (
	"context"
	"io"
	"slices"

	"fleet/node/command/journal"
	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/system/pkgtool"
	"fleet/node/system/service"
)

// A Turn is the permission of one run to interrupt the services of its host.
type Turn interface {
	// Applies reports whether the host is in a cluster.
	Applies(ctx context.Context) bool

	// NewVersion reports whether the host has not run these steps before. Only then does a script without
	// a check mode count as an interruption. Its later runs are scheduled jobs, such as backups.
	NewVersion() bool

	// Await waits for the turn. Its errors are those of Hooks.Before.
	Await(ctx context.Context) error

	// End returns the turn, if the run has one.
	End()
}

// runInTurn runs the steps of a job, after waiting for a turn if they would interrupt a service.
func (r *Runner) runInTurn(ctx context.Context, e *journal.Entry, j *job, turn Turn) runResult {
	mayInterrupt := slices.ContainsFunc(j.steps, func(s document.Step) bool { return s.MayInterrupt() })
	if mayInterrupt && turn.Applies(ctx) && r.wouldInterrupt(ctx, e, j, turn.NewVersion()) {
		defer turn.End()
		if err := turn.Await(ctx); err != nil {
			return runResult{whole: beforeHookFailure(ctx, j, err)}
		}
	}
	return r.runAllSteps(ctx, e, j, nil)
}

// wouldInterrupt makes a dry run of the steps that can interrupt a service, and reports whether one may change something.
func (r *Runner) wouldInterrupt(ctx context.Context, e *journal.Entry, j *job, countUnchecked bool) bool {
	report := changeReport{ignoresUnchecked: !countUnchecked}
	checked := r.dryRun(ctx, e, j, &report, func(s *document.Step) bool { return s.MayInterrupt() && !isDown(ctx, s.RestartedService()) })
	return checked.State == fleet.Failed || report.needsChange()
}

// isDown reports whether systemd knows that a service does not run. Restarting it then interrupts nothing, and may repair it.
func isDown(ctx context.Context, name string) bool {
	if name == "" {
		return false
	}
	tools := &pkgtool.Tools{Log: io.Discard}
	unit, err := service.Client(tools.Query).Show(ctx, "ActiveState", name)
	return err == nil && unit.Stopped()
}
