package runcmd

// A session can run as a person's own account, which may not exist when the session is delivered.
// Until the session starts, its job therefore has a placeholder account that can run nothing.

import (
	"context"
	"runtime"

	"fleet/node/fleet"
	"fleet/node/system/process"
	"fleet/node/trust/ticket"
)

// PersonalAccounts provides the accounts of sessions that run as fleet.Personal.
type PersonalAccounts interface {
	// Acquire creates or unlocks the account of the fleet.AccountGrant with the given digest.
	// The notices tell the person about jobs that were killed since their last session.
	Acquire(ctx context.Context, session fleet.CommandID, grant fleet.Digest) (_ process.Account, notices []string, _ error)

	// Release reports that the session has ended, or that Acquire failed halfway.
	Release(ctx context.Context, session fleet.CommandID)
}

// lookUpAccount returns the account of a ticket, or the placeholder.
func (r *Runner) lookUpAccount(t *ticket.Ticket) (process.Account, error) {
	_, personal := t.AccountGrant()
	switch {
	case !personal:
		return r.cfg.Account(t.RunAs)
	case runtime.GOOS != "linux" || r.cfg.Personal == nil:
		return process.Account{}, fleet.Errorf(fleet.Denied, "personal accounts require a Linux host: name another account, as in USER@HOST")
	}
	return process.Account{Name: fleet.Personal}, nil
}

// understandsNested reports whether this release knows the meaning of every digest in a ticket's
// Nested; see ticket.ForCommand.
func understandsNested(t *ticket.Ticket) bool {
	if _, personal := t.AccountGrant(); personal {
		return true
	}
	for _, digest := range t.Nested {
		if digest != t.Document {
			return false
		}
	}
	return true
}
