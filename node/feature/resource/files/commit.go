package files

// This file commits a transaction: it writes a service's files, verifies them, reloads the service
// once and checks its health. If any of that fails, the files are restored.
//
// The guard (package guard) keeps an undo record on disk, which it also applies after a crash. Each
// file is added to the record before it changes. What the record does to the service depends on
// how far the transaction has come:
//
//  1. While files are written, it reloads the service. If the host reboots now, the service starts
//     with only some of the new files (undoAfterCrash).
//  2. Once writing and verifying have ended without a crash, it leaves the service alone, because
//     that has not read the new files (dropServiceUndo).
//  3. From the reload on, it reloads the service again (reload), or stops it if the transaction
//     started it (start).
//
// Only flush and reload write the amended record to disk. undo.go adds the files to it.

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"runtime"
	"slices"

	"fleet/node/feature/resource/guard"
	"fleet/node/feature/resource/services"
	"fleet/node/fleet"
	"fleet/node/lib/rmtree"
)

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
	if err == nil {
		err = tx.watchRestarted(ctx)
	}
	return guard.DisruptionIf(service.running && ctx.Err() == nil, err)
}

// watchRestarted fails if the systemd service that the transaction has restarted does not stay up. It does
// not watch after a change that can cut the host off, because the guard must test that without delay.
func (tx *transaction) watchRestarted(ctx context.Context) error {
	s := tx.restartedBy
	if s == nil || tx.job || tx.network || runtime.GOOS != "linux" {
		return nil
	}
	if err := services.CheckStaysUp(ctx, s.step, s.service.unit); err != nil {
		return fmt.Errorf("%s: %w", s.service, err)
	}
	return nil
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
	if interrupted {
		tx.restartedBy = s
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
