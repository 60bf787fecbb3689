// Package ospackages implements the action fleet:package. node/feature/patch drives the package managers.
package ospackages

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
	"fleet/node/feature/resource/converge"
	"fleet/node/spec/patchspec"
	"fleet/node/system/process"
)

// Action is fleet:package on one host.
type Action struct {
	Snapshots *patch.Part // may be nil
}

// Ensure makes one pass of fleet:package.
func (a *Action) Ensure(ctx context.Context, s *converge.Step) error {
	if len(s.Reported) > 0 { // the worker has verified its changes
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
			return fmt.Errorf("%s: %w", s.Subject, err)
		}
		if len(differences) == 0 || s.Check {
			return reportPackages(s, differences)
		}
	}

	if a.Snapshots != nil && d.State != patchspec.Absent {
		name, err := s.Text("snapshot")
		if err != nil {
			return fmt.Errorf("%s: %w", s.Subject, err)
		}
		var stop func() error
		d.Snapshot, stop, err = a.Snapshots.UseSnapshot(ctx, s.Task, name)
		if err != nil {
			return fmt.Errorf("%s: %w", s.Subject, err)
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
		return fmt.Errorf("%s: %w", s.Subject, err)
	}
	return nil
}

func desiredPackages(s *converge.Step) (d patch.Desired, err error) {
	names, nameErr := s.Texts("name")
	state, stateErr := s.Choice("state", patchspec.Present)
	removals, removalsErr := s.Flag("allowRemovals", false)
	if err := errors.Join(s.CheckInputs(), nameErr, stateErr, removalsErr); err != nil {
		return d, err
	}

	d = patch.Desired{
		State:         state,
		AllowRemovals: removals,
		Check:         s.Check,
		Dir:           s.Host.File(patch.DirName),
		Command:       string(s.Command),
	}
	if d.Packages, err = patchspec.ParseNames(state, names); err != nil {
		return d, fmt.Errorf("input name: %w", err)
	}

	s.Subject = "package " + d.Packages[0].Name
	if len(d.Packages) > 1 {
		s.Subject += fmt.Sprintf(" and %d more", len(d.Packages)-1)
	}
	return d, nil
}

func reportPackages(s *converge.Step, changes []string) error {
	for _, what := range changes {
		if err := s.Change(what, func() error { return nil }); err != nil {
			return err
		}
	}
	return nil
}

// runPackageWorker runs patch.Ensure in a process that a timeout or cancel does not kill.
func runPackageWorker(ctx context.Context, s *converge.Step, d patch.Desired, order string) (result patch.Ensured, err error) {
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
	stdout := process.Buffer{Limit: converge.MaxOutput}
	spec := process.Spec{
		Args:        []string{strings.TrimSuffix(program, " (deleted)"), patch.EnsureCommand, filepath.Join(s.DirPath, order)},
		Env:         converge.Environment(s.Env),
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
		stdout = process.Buffer{Limit: converge.MaxOutput}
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
