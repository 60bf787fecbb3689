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

// supported is whether this system can be patched.
const supported = runtime.GOOS == "linux" || runtime.GOOS == "windows"

// plugin runs the steps of Action.
type plugin struct{ *Part }

var _ runcmd.Transactional = plugin{}

const (
	orderFile  = "patch.json"
	reasonFile = "patch.reason"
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
	fail := func(err error) runcmd.Outcome {
		return runcmd.Outcome{State: fleet.Failed, Code: -1, Reason: err.Error()}
	}
	if !supported {
		return fail(fleet.Errorf(fleet.Invalid, "patching is not supported on %s", runtime.GOOS))
	}
	if !t.Account.Own {
		return fail(fleet.Errorf(fleet.Invalid, "patching requires root: run the command without specifying another user"))
	}
	o, err := parseOrder(t.Step)
	if err != nil {
		return fail(err)
	}
	o.Command, o.Self, o.Dir, o.Restarts = string(t.Command), p.host.ID(), p.dir(), p.restarts
	o.NoReboot = t.NoReboot
	o.Root = p.root
	if other := p.installing(); other != "" && other != t.Command { // the runner cannot detect patch steps in downloaded documents
		return fail(fleet.Errorf(fleet.Conflict, "command %s is installing patches on this host", other))
	}
	if name, _ := t.Step.Inputs["snapshot"].(string); len(o.Via) == 0 && (runtime.GOOS != "windows" || name != "") {
		var stop func() error
		if o.Snapshot, stop, err = p.UseSnapshot(ctx, t, name); err != nil {
			return fail(err)
		}
		defer stop() //nolint:errcheck // the directory is removed with the socket
	}
	if o.Fixes, err = p.askFixes(ctx, t, o.Only); err != nil {
		return fail(err)
	}
	if o.Withdrawn, err = p.withdrawnScripts(ctx, o.Command); err != nil {
		return fail(err)
	}
	b, err := json.Marshal(o)
	if err != nil {
		return fail(err)
	}
	if err := errors.Join(os.MkdirAll(p.dir(), 0o700), t.Dir.WriteFile(orderFile, b, 0o600)); err != nil {
		return fail(err)
	}
	program, err := ownBinary()
	if err != nil {
		return fail(err)
	}
	if len(o.Via) > 0 && runtime.GOOS != "windows" { // on Windows, the worker rejects Via
		stop, err := p.share.Listen(filepath.Join(t.DirPath, socketFile), t.Ticket)
		if err != nil {
			return fail(err)
		}
		defer stop() //nolint:errcheck // the directory is removed with the socket
	}
	var relay sync.WaitGroup
	defer relay.Wait()
	relaying, stop := context.WithCancel(ctx)
	defer stop()
	relay.Go(func() { p.relayPermits(relaying, t.DirPath) })
	// After a power failure, the worker is restarted and resumes from state.json. Give up if it is
	// killed repeatedly.
	var exit process.Exit
	for range maxWorkerLosses {
		exit, err = t.Start(ctx, process.Spec{
			Args: []string{program, WorkCommand, filepath.Join(t.DirPath, orderFile)}, Dir: t.DirPath, Env: t.Env,
			Stdout: t.Stdout, Stderr: t.Stderr, Timeout: o.Timeout, StopsItself: true,
		})
		if !errors.Is(err, process.ErrLost) || ctx.Err() != nil {
			break
		}
	}
	if runtime.GOOS == "windows" && (exit.TimedOut || exit.Cancelled) {
		if err := markKilled(&o); err != nil {
			fmt.Fprintln(t.Stderr, "cannot store the result:", err)
		}
	}
	p.changed()
	reason, _ := t.Dir.ReadFile(reasonFile) //nolint:errcheck // absent if the worker gave no reason
	switch {
	case errors.Is(err, process.ErrLost):
		return runcmd.Outcome{State: fleet.Interrupted, Code: -1, Reason: err.Error()}
	case err != nil && ctx.Err() == nil:
		return fail(err)
	case err != nil || exit.Cancelled:
		return runcmd.StoppedOutcome(ctx, int32(exit.Code))
	case exit.TimedOut:
		return runcmd.Outcome{State: fleet.ExecutionTimedOut, Code: int32(exit.Code), Reason: fmt.Sprintf("timed out after %s", o.Timeout)}
	case exit.Code != 0:
		return runcmd.Outcome{State: fleet.Failed, Code: int32(exit.Code), Reason: cmp.Or(string(reason), fmt.Sprintf("exit code %d", exit.Code))}
	}
	return runcmd.Outcome{State: fleet.Success, Reason: string(reason)}
}
