package patch

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"sync"

	"fleet/node/command/runcmd"
	"fleet/node/fleet"
	"fleet/node/system/process"
)

// WorkCommand is the hidden subcommand that runs Work.
const WorkCommand = "__patch"

// plugin runs the steps of patchspec.Action.
type plugin struct{ *Part }

var _ runcmd.Transactional = plugin{}

const (
	orderFile  = "patch.json"
	reasonFile = "patch.reason"
	remarkFile = "patch.remark"
	socketFile = "via"

	maxWorkerLosses = 3 // how often the worker process may die unexpectedly
)

// Busy reports whether a command's process holds the patch lock.
func (p plugin) Busy(command fleet.CommandID) bool { return holdsLock(p.dir(), string(command)) }

// Unfinished reports whether a command's installation is open.
func (p plugin) Unfinished(command fleet.CommandID) bool {
	s, err := Load(p.dir())
	return err == nil && s.Open != nil && s.Open.Order.Command == string(command)
}

// Run executes the order in a separate process.
func (p plugin) Run(ctx context.Context, t *runcmd.Task) runcmd.Outcome {
	o, err := p.orderOf(t)
	if err != nil {
		return failedOutcome(err)
	}

	// Without a name, a Linux host may still have a default snapshot.
	snapshotName, _ := t.Step.Inputs["snapshot"].(string)
	mayUseSnapshot := runtime.GOOS == "linux" || snapshotName != ""
	if len(o.Via) == 0 && mayUseSnapshot && !o.RebootOnly {
		var stop func() error
		o.Snapshot, stop, err = p.UseSnapshot(ctx, t, snapshotName)
		if err != nil {
			return failedOutcome(err)
		}
		defer stop() //nolint:errcheck // the directory is removed with the socket
	}
	if o.Snapshot != nil {
		o.Snapshot.Requested = snapshotName
	}

	// The worker has no connection to the voters, so their answers go into the order.
	o.Fixes, err = p.askFixes(ctx, t, o.Only)
	if err != nil {
		return failedOutcome(err)
	}
	if !o.RebootOnly {
		o.Advised, err = p.adviceFor(ctx, t)
		if err != nil {
			return failedOutcome(err)
		}
	}
	o.Withdrawn, err = p.withdrawnScripts(ctx, t.Command)
	if err != nil {
		return failedOutcome(err)
	}
	if p.drains.Any() {
		o.Lock = p.drains.LockedBy(ctx, t.Command)
	}
	if err := p.writeOrder(t, &o); err != nil {
		return failedOutcome(err)
	}

	program, err := ownBinary()
	if err != nil {
		return failedOutcome(err)
	}
	if len(o.Via) > 0 && runtime.GOOS == "linux" { // elsewhere, the worker rejects Via
		stop, err := p.share.Listen(filepath.Join(t.DirPath, socketFile), t.Ticket)
		if err != nil {
			return failedOutcome(err)
		}
		defer stop() //nolint:errcheck // the directory is removed with the socket
	}

	var relay sync.WaitGroup
	defer relay.Wait()
	relaying, stop := context.WithCancel(ctx)
	defer stop()
	relay.Go(func() { p.relayPermits(relaying, t.DirPath) })

	return p.runWorker(ctx, t, program, &o)
}

func failedOutcome(err error) runcmd.Outcome {
	return runcmd.Outcome{State: fleet.Failed, Code: -1, Reason: err.Error()}
}

// orderOf returns the order of a task, or why this host cannot run it.
func (p plugin) orderOf(t *runcmd.Task) (Order, error) {
	if !t.Account.Own {
		return Order{}, fleet.Errorf(fleet.Invalid, "patching requires root: run the command without specifying another user")
	}

	o, err := parseOrder(t.Step)
	if err != nil {
		return Order{}, err
	}
	o.Command = string(t.Command)
	o.Self = p.host.ID()
	o.Dir = p.dir()
	o.Restarts = p.restarts
	o.NoReboot = t.NoReboot
	o.Root = p.root
	if p.Pins != nil {
		o.Pins = p.Pins()
	}
	if o.RebootOnly {
		o.Boot, err = process.BootID()
		if err != nil {
			return Order{}, err
		}
	}

	// The runner cannot detect patch steps in downloaded documents, so check for a conflict here.
	if other := p.openInstallCommand(); other != "" && other != t.Command {
		return Order{}, fleet.Errorf(fleet.Conflict, "command %s is installing patches on this host", other)
	}
	return o, nil
}

// withdrawnScripts returns Order.Withdrawn for a command.
func (p plugin) withdrawnScripts(ctx context.Context, command fleet.CommandID) (map[string]string, error) {
	saved, err := Load(p.dir())
	if err != nil {
		return nil, err
	}
	if len(saved.Health) == 0 {
		return p.drains.Withdrawn(ctx, command)
	}

	withdrawn, err := p.drains.Withdrawn(ctx, command, saved.HealthFrom)
	if err == nil && saved.HealthFrom == "" { // release 0.4.0 saved the script
		withdrawn[""] = "its author is not on record"
	}
	return withdrawn, err
}

// writeOrder creates the order file and the state directory for the worker.
func (p plugin) writeOrder(t *runcmd.Task, o *Order) error {
	b, err := json.Marshal(o)
	if err != nil {
		return err
	}
	return errors.Join(os.MkdirAll(p.dir(), 0o700), t.Dir.WriteFile(orderFile, b, 0o600))
}

// runWorker starts the worker process and waits for its outcome.
func (p plugin) runWorker(ctx context.Context, t *runcmd.Task, program string, o *Order) runcmd.Outcome {
	// After a power failure, the worker is restarted and resumes from state.json. Give up if it is
	// killed repeatedly.
	var err error
	var exit process.Exit
	var report process.Buffer
	for range maxWorkerLosses {
		spec := process.Spec{
			Args:        []string{program, WorkCommand, filepath.Join(t.DirPath, orderFile)},
			Dir:         t.DirPath,
			Env:         t.Env,
			Stdout:      t.Stdout,
			Stderr:      t.Stderr,
			Timeout:     o.Timeout,
			StopsItself: true,
		}
		if o.JSON {
			report = process.Buffer{Limit: runcmd.DefaultStreamCap}
			spec.Stdout = &report
			spec.ExactStdout = true
		}

		exit, err = t.Start(ctx, spec)
		if !errors.Is(err, process.ErrLost) || ctx.Err() != nil {
			break
		}
	}
	if o.JSON {
		printJSONReport(t, report.Bytes)
	}

	// On Windows, a timeout or cancel kills the worker before it can store a result.
	if runtime.GOOS == "windows" && (exit.TimedOut || exit.Cancelled) {
		if err := markKilled(o); err != nil {
			fmt.Fprintln(t.Stderr, "cannot store the result:", err)
		}
	}
	if !lockHeld(p.dir()) { // the worker has not outlived the agent
		p.recoverHolds(context.WithoutCancel(ctx))
	}
	p.refreshInventory()

	reason, _ := t.Dir.ReadFile(reasonFile) //nolint:errcheck // absent if the worker gave no reason
	switch {
	case errors.Is(err, process.ErrLost):
		return runcmd.Outcome{State: fleet.Interrupted, Code: -1, Reason: err.Error()}
	case err != nil && ctx.Err() == nil:
		return failedOutcome(err)
	case err != nil || exit.Cancelled:
		return runcmd.StoppedOutcome(ctx, int32(exit.Code))
	case exit.TimedOut:
		why := fmt.Sprintf("timed out after %s", o.Timeout)
		return runcmd.Outcome{State: fleet.ExecutionTimedOut, Code: int32(exit.Code), Reason: why}
	case exit.Code != 0:
		why := cmp.Or(string(reason), fmt.Sprintf("exit code %d", exit.Code))
		return runcmd.Outcome{State: fleet.Failed, Code: int32(exit.Code), Reason: why}
	case len(reason) == 0:
		return runcmd.Outcome{State: fleet.Success}
	}
	return runcmd.Outcome{State: fleet.Success, Reason: string(reason), Patch: readRemark(t.Dir)}
}
