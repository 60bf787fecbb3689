package files

// File steps that name the same service change together: write all, verify, reload once and
// check the service. If any of that fails, the guard restores the files and reloads again.

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"fleet/node/document"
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

	network   bool // a changed file can cut the host off
	protected bool // the guard rolls the changes back if they fail
	newUnit   bool // the service did not exist before
	job       bool // the service is a oneshot unit that never stays active
	orphaned  bool // the service is running, but the transaction removed its unit
	saved     int  // bytes in the undo record
	changed   []string

	record  *rpc.OwnRecord
	secrets []string
}

func (tx *transaction) run(ctx context.Context) (err error) {
	lead := tx.steps[0]
	undoable := false
	for _, s := range tx.steps {
		if err := s.step.Admit(); err != nil {
			return tx.blame(s, err)
		}
		s.fileInputs, err = readFileInputs(s)
		if err != nil {
			return tx.blame(s, err)
		}

		canFailAfterWrite := s.service.unit != "" || s.verify != "" || s.health != ""
		if canFailAfterWrite || s.guarded() || tx.isUnitPath(s.path) {
			undoable = true
		}
	}

	defer func() {
		if err == nil && !lead.step.Check {
			tx.recordLoaded()
		}
	}()
	if !undoable {
		return tx.write(ctx)
	}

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
		return tx.check(ctx)
	}
	return tx.apply(ctx)
}

// blame names the step that caused an error, unless the runner does.
func (tx *transaction) blame(s *fileStep, err error) error {
	if len(tx.steps) == 1 {
		return err
	}
	return fmt.Errorf("step %s failed: %w", s.step.Step.Name, err)
}

// compare makes a pass that changes nothing, and reports whether there is work to do.
func (tx *transaction) compare(ctx context.Context) (differs bool, err error) {
	for _, s := range tx.steps {
		s.step.Verifying = true
		failure := s.ensure(ctx, s.step)
		if failure != nil && !differs { // otherwise an earlier step may remove the cause
			return false, tx.blame(s, failure)
		}

		if s.pending, err = s.service.isPending(s, s.key()); err != nil {
			return false, err
		}
		s.unloaded = s.isUnloaded()

		mayChange := failure != nil || len(s.step.Differences) > 0
		if mayChange || s.pending || s.unloaded {
			differs = true
			tx.network = tx.network || s.guarded()
		}
	}
	return differs, nil
}

func (tx *transaction) write(ctx context.Context) error {
	for _, s := range tx.steps {
		if err := s.step.Converge(ctx, s.ensure); err != nil {
			return tx.blame(s, err)
		}
	}
	return nil
}

// trigger returns the last step that needs the service reloaded, or nil. A restart takes precedence.
func (tx *transaction) trigger() (found *fileStep) {
	for _, s := range tx.steps {
		v := s.service
		needsReload := len(s.step.Reported) > 0 || s.pending || s.unloaded
		if v.unit == "" || !needsReload {
			continue
		}
		if found == nil || v.verb == "restart" || found.service.verb == v.verb {
			found = s
		}
	}
	return found
}

func (tx *transaction) check(ctx context.Context) error {
	if err := tx.write(ctx); err != nil {
		return err
	}
	s := tx.trigger()
	if s == nil {
		return nil
	}
	due, _, err := s.service.due(ctx, s)
	if due {
		s.reportReload(fleet.WouldChangePrefix)
	}
	return err
}

func (s *fileStep) reportReload(prefix string) {
	report := s.report.String()
	line := fmt.Sprintf("%s%s: %s\n", prefix, s.step.Subject, s.service)
	switch {
	case len(s.step.Reported) == 0:
		report = line
	case s.guarded(): // one line, as released
		report = fmt.Sprintf("%s, %s\n", strings.TrimSuffix(report, "\n"), s.service)
	default:
		report += line
	}

	s.report.Reset()
	s.report.WriteString(report)
}

func (tx *transaction) apply(ctx context.Context) error {
	lead := tx.steps[0]
	change := guard.Change{Local: !tx.network, Undo: lead.service.undoAfterCrash()}
	for _, s := range tx.steps { // these have each secret's name and version, but not its value
		change.ID += fmt.Sprint(s.step.Step.Inputs, s.step.Step.Sources)
		for _, name := range slices.Sorted(maps.Keys(s.rendered)) {
			change.ID += s.rendered[name].masked
		}
	}
	if v := lead.service; v.unit != "" {
		_, running, err := v.due(ctx, lead) // prepare reports an error that persists
		tx.newUnit = err != nil
		change.Retry = !running && !tx.network // a service that is down cannot be interrupted
	}

	tx.protected = true
	err := tx.actions.Guard.Protect(ctx, lead.step, change, func() error { return tx.commit(ctx) })

	failedUndo := errors.Is(err, guard.ErrRollbackFailed)
	for _, s := range tx.steps {
		v := s.service
		if failedUndo { // later runs fail until a reload succeeds
			err = errors.Join(err, v.markPending(s, s.key()))
		} else if err == nil && s.pending {
			err = rmtree.All(v.marker(s, s.key()))
		}
	}
	return err
}

// commit makes the changes under the guard.
func (tx *transaction) commit(ctx context.Context) error {
	s, running, err := tx.prepare(ctx)

	// Drop the commands of undoAfterCrash. From here on, the rollback depends on how far commit gets.
	u := tx.actions.Guard.PendingUndo()
	u.Commands = nil
	u.Restart = ""
	if slices.ContainsFunc(tx.changed, tx.isUnitPath) {
		u.Commands = [][]string{daemonReload}
	}
	if err != nil { // the service has not read the files, so the rollback leaves it alone
		return err
	}

	if s != nil {
		if len(tx.changed) > 0 && (!tx.job || tx.network) { // a job could be a migration, so it does not run twice
			s.service.addUndo(u)
		}
		if err := tx.actions.Guard.StoreUndo(); err != nil {
			return err
		}
		s.reportReload(fleet.ChangedPrefix)
		if restarted, err := s.service.apply(ctx, s); err != nil {
			return guard.DisruptionIf(running && restarted && ctx.Err() == nil, err)
		}
	}

	// The files need a reload, but none is due in the service's current state.
	if stopped := tx.trigger(); s == nil && stopped != nil {
		if tx.orphaned {
			fmt.Fprintf(stopped.step.Stderr, "%s is still running, although its unit file is removed; stop it with a fleet:service step before this one\n", stopped.service.unit)
			return nil
		}
		if tx.starter == nil {
			fmt.Fprintf(stopped.step.Stderr, "did not %s, because it is not running; it reads the files when it starts\n", stopped.service)
			return nil
		}
		u.Commands = append(u.Commands, stopped.service.stopCommand())
		if err := tx.starter.Converge(ctx, tx.actions.Services.Ensure); err != nil {
			return err
		}
	}

	err = tx.checkHealth(ctx)
	return guard.DisruptionIf(running && ctx.Err() == nil, err)
}

// prepare does everything before the reload. It returns the step whose reload is due, or nil,
// and whether the service is running.
func (tx *transaction) prepare(ctx context.Context) (s *fileStep, running bool, err error) {
	if err := tx.write(ctx); err != nil {
		return nil, false, err
	}
	if err := tx.loadUnitFiles(ctx); err != nil {
		return nil, false, err
	}
	if err := tx.runChecks(ctx, "verify", func(f *fileStep) string { return f.verify }); err != nil {
		return nil, false, err
	}

	s = tx.trigger()
	if s == nil {
		return nil, false, nil
	}
	due, running, err := s.service.due(ctx, s)
	if err != nil {
		return s, running, err
	}
	if !due {
		return nil, running, nil
	}
	if running {
		err = tx.checkPrograms(ctx, s)
	}
	return s, running, err
}

var errCannotSave = fmt.Errorf("cannot prepare a rollback of a special file or of more than %d MiB", maxSavedFile>>20)

// save adds a path to the undo record. The caller must call flush before it changes the path.
func (tx *transaction) save(s *fileStep, path string, current func() (guard.SavedFile, error)) error {
	tx.changed = append(tx.changed, path)
	if !tx.protected {
		return nil
	}

	f, err := current()
	if err == nil && tx.saved+len(f.Content) > maxSavedFile {
		err = errCannotSave
	}
	switch {
	case err == nil:
		u := tx.actions.Guard.PendingUndo()
		u.Entries = append(u.Entries, f)
		tx.saved += len(f.Content)
		return nil
	case !errors.Is(err, errCannotSave) || s.step.Step.Action != document.ActionFile:
		return fmt.Errorf("%s: %w", path, err)
	case s.guarded():
		return fmt.Errorf("%w; set guard to false", err)
	}

	fmt.Fprintf(s.step.Stderr, "%s: %v, so this change is final\n", path, err)
	s.pending = true
	return s.service.markPending(s, s.key())
}

func (tx *transaction) flush() error {
	if !tx.protected {
		return nil
	}
	return tx.actions.Guard.StoreUndo()
}

// commitFile calls commit once the undo record has the current state of the path.
func (s *fileStep) commitFile(path string, current func() (guard.SavedFile, error), commit func() error) error {
	if err := s.tx.save(s, path, current); err != nil {
		return err
	}
	if err := s.tx.flush(); err != nil {
		return err
	}
	return commit()
}
