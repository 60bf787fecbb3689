// Package ospackages implements the action fleet:package. node/feature/patch drives the package managers.
//
// Interrupting a package manager can damage its database. So changes are made by a worker: a second
// process of this binary, which outlives the agent and stops only between transactions. The agent
// writes the desired state to an order file, starts the worker, and reads the result from its stdout.
// It removes the file once the worker has exited. After a restart of the agent, a remaining order
// file therefore means that a worker's result has not been reported yet.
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
	// A step repeats its passes until one changes nothing. The worker verifies its own changes, so the
	// pass after it has nothing to do.
	if len(s.Reported) > 0 {
		return nil
	}
	d, err := desiredPackages(s)
	if err != nil {
		return err
	}

	order := fmt.Sprintf("package-%d.json", s.Number)
	workerStarted := hasOrderFile(s, order)

	// Most runs change nothing, and the package database can show that without a worker. It cannot
	// show whether a version is the latest.
	if !workerStarted && d.State != patchspec.Latest {
		differences, err := d.Differences(ctx)
		if err != nil {
			return fmt.Errorf("%s: %w", s.Subject, err)
		}
		if len(differences) == 0 || s.Check {
			return reportPackages(s, differences)
		}
	}

	// A snapshot is a frozen copy of the repositories. The agent serves it to the worker until stop is called.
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

func hasOrderFile(s *converge.Step, order string) bool {
	_, err := s.Dir.Stat(order)
	return err == nil
}

// desiredPackages reads the step's inputs. It also sets s.Subject, which starts each of its messages.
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

// reportPackages only prints changes: the worker has already made them, or the step is a dry run.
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
	if !hasOrderFile(s, order) { // never overwrite the file: a running worker may be reading it
		if err := s.Dir.WriteFile(order, b, 0o600); err != nil {
			return result, err
		}
	}

	program, err := os.Executable()
	if err != nil {
		return result, err
	}
	program = strings.TrimSuffix(program, " (deleted)") // Linux appends this once the binary is replaced

	stdout := process.Buffer{Limit: converge.MaxOutput}
	spec := process.Spec{
		Args:        []string{program, patch.EnsureCommand, filepath.Join(s.DirPath, order)},
		Env:         converge.Environment(s.Env),
		Stdout:      &stdout,
		ExactStdout: true, // it is parsed, and masked when the step reports it
		Stderr:      s.Stderr,
		StopsItself: true,
	}
	if deadline, ok := ctx.Deadline(); ok {
		spec.Timeout = max(time.Until(deadline), time.Second)
	}

	// If the worker was started before the agent restarted, Start waits for that process instead.
	exit, err := s.Start(ctx, spec)
	if errors.Is(err, process.ErrLost) && ctx.Err() == nil {
		// The worker was killed, as by a reboot. Start a new one to repair the interrupted change.
		stdout = process.Buffer{Limit: converge.MaxOutput}
		exit, err = s.Start(ctx, spec)
	}
	if errors.Is(err, process.ErrDetached) {
		return result, err // the agent is stopping, but the worker continues, so its order file stays
	}

	if err = errors.Join(err, s.Dir.Remove(order)); err != nil {
		return result, err
	}
	if json.Unmarshal(stdout.Bytes, &result) != nil {
		return result, fmt.Errorf("the package worker exited with code %d and no result", exit.Code)
	}
	return result, context.Cause(ctx)
}
