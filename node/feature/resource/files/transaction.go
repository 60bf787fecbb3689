package files

// File steps that name the same service change together: write all, verify, reload once and
// check the service. If any of that fails, the guard restores the files and reloads again.
//
// The guard (package guard) keeps the undo record for that. This file finds out whether there is
// work to do, and commit.go does it.

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"fleet/node/feature/resource/converge"
	"fleet/node/fleet"
	"fleet/node/peer/rpc"
)

// transaction is one or more file steps. They have the same check mode, and the first one names
// their service, if they have one.
type transaction struct {
	actions *Actions
	steps   []*fileStep
	starter *converge.Step // the next step, if it starts the service

	restartedBy *fileStep // the step whose reload or restart has interrupted the service

	network   bool     // a changed file can cut the host off
	protected bool     // the guard rolls the changes back if they fail
	kept      bool     // the changes are final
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

	tx.kept = true
	if !tx.steps[0].step.Check {
		tx.recordLoaded()
	}

	for _, s := range tx.steps {
		if s.unmet != nil {
			return tx.wrapStepError(s, s.unmet)
		}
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
