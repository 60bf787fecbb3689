package resource

// The fleet:package action. node/feature/patch drives the package managers.

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"fleet/node/feature/patch"
	"fleet/node/spec/patchspec"
	"fleet/node/system/process"
)

// WithSnapshots lets the action use package snapshots, and returns p.
func (p *Part) WithSnapshots(snapshots *patch.Part) *Part {
	p.snapshots = snapshots
	return p
}

func ensurePackage(ctx context.Context, s *step) error {
	if len(s.reported) > 0 { // the worker has verified its changes
		return nil
	}
	d, err := desiredPackages(s)
	if err != nil {
		return err
	}

	// This file exists if a worker was started before an agent restart. That worker's result must
	// still be reported.
	order := fmt.Sprintf("package-%d.json", s.Number)
	if _, err := s.Dir.Stat(order); err != nil && d.State != patchspec.Latest {
		differences, err := d.Differences(ctx)
		if err != nil {
			return fmt.Errorf("%s: %w", s.subject, err)
		}
		if len(differences) == 0 || s.check {
			return reportPackages(s, differences)
		}
	}

	if s.snapshots != nil && d.State != patchspec.Absent {
		name, err := s.text("snapshot")
		if err != nil {
			return fmt.Errorf("%s: %w", s.subject, err)
		}
		var stop func() error
		d.Snapshot, stop, err = s.snapshots.UseSnapshot(ctx, s.Task, name)
		if err != nil {
			return fmt.Errorf("%s: %w", s.subject, err)
		}
		defer stop() //nolint:errcheck // the directory is removed with the socket
	}

	result, err := runPackageWorker(ctx, s, d, order)
	if err == nil && result.Error != "" {
		err = errors.New(result.Error)
	}

	// A worker that failed may still have changed some packages.
	err = errors.Join(err, reportPackages(s, result.Changes))
	if err != nil {
		return fmt.Errorf("%s: %w", s.subject, err)
	}
	return nil
}

func desiredPackages(s *step) (d patch.Desired, err error) {
	names, nameErr := s.texts("name")
	state, stateErr := s.choice("state", patchspec.Present)
	removals, removalsErr := s.flag("allowRemovals", false)
	if err := errors.Join(s.checkInputs(), nameErr, stateErr, removalsErr); err != nil {
		return d, err
	}

	d = patch.Desired{
		State:         state,
		AllowRemovals: removals,
		Check:         s.check,
		Dir:           s.guard.host.File(patch.DirName),
		Command:       string(s.Command),
	}
	if d.Packages, err = patchspec.ParseNames(state, names); err != nil {
		return d, fmt.Errorf("input name: %w", err)
	}

	s.subject = "package " + d.Packages[0].Name
	if len(d.Packages) > 1 {
		s.subject += fmt.Sprintf(" and %d more", len(d.Packages)-1)
	}
	return d, nil
}

func reportPackages(s *step, changes []string) error {
	for _, what := range changes {
		if err := s.change(what, func() error { return nil }); err != nil {
			return err
		}
	}
	return nil
}

// runPackageWorker runs patch.Ensure in a process that a timeout or cancel does not kill.
func runPackageWorker(ctx context.Context, s *step, d patch.Desired, order string) (result patch.Ensured, err error) {
	b, err := json.Marshal(d)
	if err != nil {
		return result, err
	}
	if _, err := s.Dir.Stat(order); err != nil { // never overwrite the file: a running worker may be reading it
		if err := s.Dir.WriteFile(order, b, 0o600); err != nil {
			return result, err
		}
	}

	program, err := os.Executable()
	if err != nil {
		return result, err
	}
	stdout := process.Buffer{Limit: maxRead}
	spec := process.Spec{
		Args:        []string{strings.TrimSuffix(program, " (deleted)"), patch.EnsureCommand, filepath.Join(s.DirPath, order)},
		Env:         environment(s.Env),
		Stdout:      &stdout,
		Stderr:      s.Stderr,
		StopsItself: true,
	}
	if deadline, ok := ctx.Deadline(); ok {
		spec.Timeout = max(time.Until(deadline), time.Second)
	}

	exit, err := s.Start(ctx, spec)
	if errors.Is(err, process.ErrLost) && ctx.Err() == nil {
		// The host rebooted. Start a new worker to repair the interrupted change.
		stdout = process.Buffer{Limit: maxRead}
		exit, err = s.Start(ctx, spec)
	}
	if errors.Is(err, process.ErrDetached) {
		return result, err
	}

	if err = errors.Join(err, s.Dir.Remove(order)); err != nil {
		return result, err
	}
	if json.Unmarshal(stdout.Bytes, &result) != nil {
		return result, fmt.Errorf("the package worker exited with code %d and no result", exit.Code)
	}
	return result, context.Cause(ctx)
}
