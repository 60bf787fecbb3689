package orders

import (
	"context"
	"strings"

	"fleet/node/fleet"
	"fleet/node/lib/failpoint"
	"fleet/node/system/process"
	"fleet/node/trust/ticket"
)

// This file says where a host stands in the life of a command, for tests that
// end it there (package failpoint). What it reads is read only if one listens.

// AtTicket says that this host is at a point with the command of a ticket.
func (o *Orders) AtTicket(p failpoint.Point, signed []byte) {
	if o.at == nil {
		return
	}
	if t, err := ticket.ParseUnverified(signed); err == nil {
		o.at.Reach(p, t.Command)
	}
}

// AtResult says that this host is at a point with the command of a result.
func (o *Orders) AtResult(p failpoint.Point, result []byte) {
	if o.at == nil {
		return
	}
	if r, err := ticket.ParseResult(result); err == nil {
		o.at.Reach(p, r.Command)
	}
}

// starter starts children, and says so if a test listens.
func (o *Orders) starter(start process.Starter) process.Starter {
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

// CommandOf is the command that a child's environment names.
func CommandOf(env []string) fleet.CommandID {
	for _, v := range env {
		if id, ok := strings.CutPrefix(v, "FLEET_COMMAND_ID="); ok {
			return fleet.CommandID(id)
		}
	}
	return ""
}
