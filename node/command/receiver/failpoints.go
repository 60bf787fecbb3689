package receiver

import (
	"context"
	"strings"

	"fleet/node/fleet"
	"fleet/node/lib/failpoint"
	"fleet/node/system/process"
	"fleet/node/trust/ticket"
)

// This file triggers failpoints along a command's lifecycle, for crash tests (package
// failpoint). Tickets and results are parsed only if a hook is set.

// AtTicket triggers failpoint p for the command in a signed ticket.
func (o *Orders) AtTicket(p failpoint.Point, signed []byte) {
	if o.at == nil {
		return
	}
	if t, err := ticket.ParseUnverified(signed); err == nil {
		o.at.Reach(p, t.Command)
	}
}

// AtResult triggers failpoint p for the command in a result.
func (o *Orders) AtResult(p failpoint.Point, result []byte) {
	if o.at == nil {
		return
	}
	if r, err := ticket.ParseResult(result); err == nil {
		o.at.Reach(p, r.Command)
	}
}

// withFailpoints wraps start to trigger the process failpoints if a hook is set.
func (o *Orders) withFailpoints(start process.Starter) process.Starter {
	if o.at == nil {
		return start
	}
	if start == nil {
		start = process.Run
	}
	return func(ctx context.Context, spec process.Spec) (process.Exit, error) {
		command := CommandOf(spec.Env)
		o.at.Reach(failpoint.Exec, command)
		if spawned := spec.Spawned; spawned != nil {
			spec.Spawned = func(id process.Identity) error {
				err := spawned(id)
				o.at.Reach(failpoint.Runs, command)
				return err
			}
		}
		exit, err := start(ctx, spec)
		o.at.Reach(failpoint.Exited, command)
		return exit, err
	}
}

// CommandOf returns the command ID in a child process's environment.
func CommandOf(env []string) fleet.CommandID {
	for _, v := range env {
		if id, ok := strings.CutPrefix(v, "FLEET_COMMAND_ID="); ok {
			return fleet.CommandID(id)
		}
	}
	return ""
}
