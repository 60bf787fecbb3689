package files

// File steps that name the same service change together: write all, verify, reload once and
// check the service. If any of that fails, the guard restores the files and reloads again.
//
// The guard (package guard) keeps the undo record for that. This file finds out whether there is
// work to do, and commit.go does it.

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"fleet/node/feature/resource/converge"
	"fleet/node/feature/resource/guard"
	"fleet/node/fleet"
	"fleet/node/lib/rmtree"
	"fleet/node/peer/rpc"
)

// transaction is one or more file steps. They have the same check mode, and the first one names
// their service, if they have one.
type transaction struct {
	actions *Actions
	steps   []*fileStep
	starter *converge.Step // the next step, if it starts the service

	network   bool     // a changed file can cut the host off
	protected bool     // the guard rolls the changes back if they fail
	newUnit   bool     // the service did not exist before
	job       bool     // the service is a oneshot unit that never stays active
	orphaned  bool     // the service is running, but the transaction removed its unit
	saved     int      // bytes in the undo record
	changed   []string // paths

	record  *rpc.OwnRecord // the host's name and labels, cached for templates
	secrets []string       // values to mask in the output of checks
}

func (tx *transaction) run(ctx context.Context) (err error) {
	for _, s := range tx.steps {
		if err := s.step.Admit(); err != nil {
			return tx.wrapStepError(s, err)
		}
		s.fileInputs, err = readFileInputs(s)
		if err != nil {
			return tx.wrapStepError(s, err)
		}
	}

	if slices.ContainsFunc(tx.steps, tx.mayNeedRollback) {
		err = tx.runUnderGuard(ctx)
	} else {
		err = tx.write(ctx)
	}
	if err != nil {
		return err
	}

	if !tx.steps[0].step.Check {
		tx.recordLoaded()
	}
	return nil
}

// mayNeedRollback reports whether a step can still fail after it has written its file.
func (tx *transaction) mayNeedRollback(s *fileStep) bool {
	hasChecks := s.verify != "" || s.health != ""
	return s.service.unit != "" || hasChecks || s.guarded() || tx.isUnitPath(s.path)
}

// runUnderGuard holds the guard while it compares the files, and changes them if they differ.
func (tx *transaction) runUnderGuard(ctx context.Context) error {
	lead := tx.steps[0]
	release, err := tx.actions.Guard.Hold(ctx, lead.step)
	if err != nil {
		return err
	}
	defer release()

	switch differs, err := tx.compare(ctx); {
	case err != nil:
		return err
	case !differs:
		for _, s := range tx.steps {
			fmt.Fprintf(s.step.Stdout, "unchanged: %s\n", s.step.Subject)
		}
		return nil
	case lead.step.Check:
		return tx.reportDryRun(ctx)
	}
	return tx.apply(ctx)
}

// wrapStepError adds the name of the step that caused an error, if there are several steps.
func (tx *transaction) wrapStepError(s *fileStep, err error) error {
	if len(tx.steps) == 1 {
		return err
	}
	return fmt.Errorf("step %s failed: %w", s.step.Step.Name, err)
}

// hasOutstandingReload reports whether an earlier run changed the file, but the service has not loaded it.
// Either the reload did not succeed (s.pending), or the step did not name the service yet (s.unloaded).
func (s *fileStep) hasOutstandingReload() bool { return s.pending || s.unloaded }

// compare makes a pass that does not change the host, and reports whether there is work to do.
// It also sets tx.network, and the fields that hasOutstandingReload reads.
func (tx *transaction) compare(ctx context.Context) (differs bool, err error) {
	for _, s := range tx.steps {
		s.step.Verifying = true // Step.Change only collects the differences
		failure := s.ensure(ctx, s.step)

		// An error is final only if no earlier step has work to do. Such work could remove its cause.
		if failure != nil && !differs {
			return false, tx.wrapStepError(s, failure)
		}

		if s.pending, err = s.service.isPending(s, s.key()); err != nil {
			return false, err
		}
		s.unloaded = s.hasMissedReload()

		mayChange := failure != nil || len(s.step.Differences) > 0
		if mayChange || s.hasOutstandingReload() {
			differs = true
			tx.network = tx.network || s.guarded()
		}
	}
	return differs, nil
}

func (tx *transaction) write(ctx context.Context) error {
	for _, s := range tx.steps {
		if err := s.step.Converge(ctx, s.ensure); err != nil {
			return tx.wrapStepError(s, err)
		}
	}
	return nil
}

// stepToReload returns the step that determines how the service loads the files, or nil if it need not.
// A restart also serves as a reload, so the last step that needs a restart is preferred.
func (tx *transaction) stepToReload() *fileStep {
	var lastRestart, lastReload *fileStep
	for _, s := range tx.steps {
		fileChanged := len(s.step.Reported) > 0
		needsReload := fileChanged || s.hasOutstandingReload()
		if s.service.unit == "" || !needsReload {
			continue
		}
		if s.service.verb == "restart" {
			lastRestart = s
		} else {
			lastReload = s
		}
	}
	return cmp.Or(lastRestart, lastReload)
}

// reportDryRun reports the changes and the reload that a real run would make. The steps are in check
// mode, so write changes nothing.
func (tx *transaction) reportDryRun(ctx context.Context) error {
	if err := tx.write(ctx); err != nil {
		return err
	}
	s := tx.stepToReload()
	if s == nil {
		return nil
	}
	due, _, err := s.service.isReloadDue(ctx, s)
	if err != nil {
		return err
	}
	if due {
		s.reportReload(fleet.WouldChangePrefix)
	}
	return nil
}

// reportReload adds the reload or restart to the step's report.
func (s *fileStep) reportReload(prefix string) {
	report := s.report.String()
	line := fmt.Sprintf("%s%s: %s\n", prefix, s.step.Subject, s.service)
	switch {
	case len(s.step.Reported) == 0: // replace the line "unchanged"
		report = line
	case s.guarded(): // earlier releases reported a guarded change and its reload on one line
		report = fmt.Sprintf("%s, %s\n", strings.TrimSuffix(report, "\n"), s.service)
	default:
		report += line
	}

	s.report.Reset()
	s.report.WriteString(report)
}

// guardedChange describes the transaction to the guard. Its files are added as they are saved.
func (tx *transaction) guardedChange() guard.Change {
	lead := tx.steps[0]
	change := guard.Change{Local: !tx.network, Undo: lead.service.undoAfterCrash()}

	// By the ID, the guard recognizes a change that it has rolled back before. The ID includes each
	// secret's name and version, but not its value.
	for _, s := range tx.steps {
		change.ID += fmt.Sprint(s.step.Step.Inputs, s.step.Step.Sources)
		for _, name := range slices.Sorted(maps.Keys(s.rendered)) {
			change.ID += s.rendered[name].masked
		}
	}
	return change
}

// apply commits the transaction under the guard. It then updates the marker files by which later runs
// detect that a reload is still pending.
func (tx *transaction) apply(ctx context.Context) error {
	lead := tx.steps[0]
	change := tx.guardedChange()
	if lead.service.unit != "" {
		// An error is taken to mean that the files are about to create the unit. If it persists after
		// they are written, prepare reports it.
		_, running, err := lead.service.isReloadDue(ctx, lead)
		tx.newUnit = err != nil

		// After a rollback, the guard delays further attempts, to avoid repeated outages. That is
		// pointless if the service is down anyway.
		change.Retry = !running && !tx.network
	}

	tx.protected = true
	err := tx.actions.Guard.Protect(ctx, lead.step, change, func() error { return tx.commit(ctx) })
	if errors.Is(err, guard.ErrRollbackFailed) {
		// With these markers, later runs fail until a reload succeeds.
		for _, s := range tx.steps {
			err = errors.Join(err, s.service.markPending(s, s.key()))
		}
	}
	if err != nil {
		return err
	}

	for _, s := range tx.steps {
		if !s.pending {
			continue
		}
		if err := rmtree.All(s.service.marker(s, s.key())); err != nil {
			return err
		}
	}
	return nil
}

// commit makes the changes under the guard.
func (tx *transaction) commit(ctx context.Context) error {
	service, err := tx.prepare(ctx)
	// The service has not read the files yet, so if prepare failed, the rollback leaves it alone.
	tx.dropServiceUndo()
	if err != nil {
		return err
	}

	switch s := tx.stepToReload(); {
	case s == nil: // no service needs to load the files
	case service.reloadDue:
		err = tx.reload(ctx, s, service.running)
	case tx.orphaned:
		fmt.Fprintf(s.step.Stderr, "%s is still running, although its unit file is removed; stop it with a fleet:service step before this one\n", s.service.unit)
		return nil
	case tx.starter == nil:
		fmt.Fprintf(s.step.Stderr, "did not %s, because it is not running; it reads the files when it starts\n", s.service)
		return nil
	default: // the service is stopped, and the next step starts it
		err = tx.start(ctx, s.service)
	}
	if err != nil {
		return err
	}

	// If the change broke a running service, the guard delays the next attempt. A check that was
	// merely canceled is no evidence of that.
	err = tx.checkHealth(ctx)
	return guard.DisruptionIf(service.running && ctx.Err() == nil, err)
}

// dropServiceUndo removes the commands of undoAfterCrash, so that a rollback only restores the files
// and has systemd read any unit files among them.
func (tx *transaction) dropServiceUndo() {
	undo := tx.actions.Guard.PendingUndo()
	undo.Commands = nil
	undo.Restart = ""
	if slices.ContainsFunc(tx.changed, tx.isUnitPath) {
		undo.Commands = [][]string{daemonReload}
	}
}

// reload reloads or restarts the service of s, and makes a rollback do the same.
func (tx *transaction) reload(ctx context.Context, s *fileStep, wasRunning bool) error {
	// Restarting a oneshot unit runs it again, and it could be a migration. A rollback risks that only if
	// the host's connectivity is at stake.
	repeatable := !tx.job || tx.network
	if len(tx.changed) > 0 && repeatable {
		s.service.addUndo(tx.actions.Guard.PendingUndo())
	}
	if err := tx.actions.Guard.StoreUndo(); err != nil {
		return err
	}

	s.reportReload(fleet.ChangedPrefix)
	interrupted, err := s.service.apply(ctx, s)
	if err != nil {
		return guard.DisruptionIf(wasRunning && interrupted && ctx.Err() == nil, err)
	}
	return nil
}

// start runs the following fleet:service step as part of the transaction, so that a failure to
// start rolls the files back. The rollback also stops the service.
func (tx *transaction) start(ctx context.Context, v fileService) error {
	undo := tx.actions.Guard.PendingUndo()
	undo.Commands = append(undo.Commands, v.stopCommand())
	return tx.starter.Converge(ctx, tx.actions.Services.Ensure)
}

// serviceState describes the service after the files are written. It is zero if no step needs a reload.
type serviceState struct {
	running   bool
	reloadDue bool // a stopped service normally needs no reload, because it reads the files when it starts
}

// prepare writes and verifies the files, and then inspects the service.
func (tx *transaction) prepare(ctx context.Context) (serviceState, error) {
	if err := tx.write(ctx); err != nil {
		return serviceState{}, err
	}
	if err := tx.loadUnitFiles(ctx); err != nil {
		return serviceState{}, err
	}
	if err := tx.runChecks(ctx, "verify", func(f *fileStep) string { return f.verify }); err != nil {
		return serviceState{}, err
	}

	s := tx.stepToReload()
	if s == nil {
		return serviceState{}, nil
	}
	due, running, err := s.service.isReloadDue(ctx, s)
	if err != nil {
		return serviceState{}, err
	}

	// If a changed unit file names a missing program, a restart would stop a working service.
	if due && running {
		if err := tx.checkPrograms(ctx, s); err != nil {
			return serviceState{}, err
		}
	}
	return serviceState{running: running, reloadDue: due}, nil
}
