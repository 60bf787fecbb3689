package personalaccounts

// This file gives each account what its holds allow, and takes away what ended ones gave.

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"fleet/node/fleet"
	"fleet/node/lib/textlist"
	"fleet/node/spec/warning"
)

// accountState is how an account is set in the system's databases.
type accountState struct {
	unlocked bool
	groups   string // separated by spaces
}

var locked accountState

func unlockedWith(groups []string) accountState {
	return accountState{unlocked: true, groups: strings.Join(groups, " ")}
}

func (p *Part) settle(ctx context.Context) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.settleLocked(ctx)
}

// settleLocked updates all accounts that have holds, and the warning.
func (p *Part) settleLocked(ctx context.Context) {
	// A stopping agent must still lock its accounts. Each tool has its own timeout.
	ctx = context.WithoutCancel(ctx)

	failure := p.loadLocked()
	for _, account := range p.accountsLocked() {
		if err := p.settleAccountLocked(ctx, account); err != nil {
			failure = fmt.Errorf("%s: %w", account.Name, err)
		}
	}

	if failure == nil {
		p.failure.Store(nil)
		return
	}
	p.log().Error("cannot lock a personal account", "err", failure)
	p.failure.Store(new(warning.PersonalAccountOpen.With(failure)))
}

// accountsLocked returns the accounts that have holds.
func (p *Part) accountsLocked() (accounts []fleet.PersonalAccount) {
	for _, h := range p.state.Holds {
		if !slices.Contains(accounts, h.Grant.Account) {
			accounts = append(accounts, h.Grant.Account)
		}
	}
	return accounts
}

func (p *Part) settleAccountLocked(ctx context.Context, account fleet.PersonalAccount) error {
	inUse, findErr := p.inUseLocked(account)
	live := p.liveHoldsLocked(account)
	want := locked
	if inUse {
		want = unlockedWith(groupsOf(live))
	}

	// Kill the processes even if the account cannot be changed, as on a full disk.
	applyErr := p.applyLocked(ctx, account, want)
	killErr := p.killUncoveredLocked(ctx, account, live)
	if err := errors.Join(findErr, applyErr, killErr); err != nil {
		return err
	}

	p.dropHoldsLocked(func(h *hold) bool { return h.Grant.Account == account && !h.live() })
	return nil
}

// inUseLocked reports whether an account has a session, or jobs that a hold covers. It ends the holds of an
// account without any process.
func (p *Part) inUseLocked(account fleet.PersonalAccount) (bool, error) {
	live := p.liveHoldsLocked(account)
	if len(live) == 0 {
		return false, nil
	}
	if slices.ContainsFunc(live, func(h *hold) bool { return h.open }) {
		return true, nil
	}

	running, err := p.db.processes(account, everything)
	if err != nil {
		return true, err
	}
	if len(running) == 0 {
		for _, h := range live {
			h.Over = reasonUnused
		}
	}
	return hasJobs(running), nil
}

// applyLocked sets the state of an account, unless this process has done so already.
func (p *Part) applyLocked(ctx context.Context, account fleet.PersonalAccount, want accountState) (err error) {
	if have, known := p.applied[account]; known && have == want {
		return nil
	}

	delete(p.applied, account) // a failure can leave it half changed
	if want.unlocked {
		err = p.db.unlock(ctx, account, strings.Fields(want.groups))
	} else {
		err = p.db.lock(ctx, account)
	}
	if err == nil {
		p.applied[account] = want
	}
	return err
}

// killUncoveredLocked kills the processes that only an account's ended holds covered, and tells their owner.
func (p *Part) killUncoveredLocked(ctx context.Context, account fleet.PersonalAccount, live []*hold) error {
	for _, ended := range p.state.Holds {
		if ended.Grant.Account != account || ended.live() {
			continue
		}
		lost, anyLost := coveredOnlyBy(ended, live)
		if !anyLost {
			continue
		}

		doomed, err := p.db.processes(account, lost)
		if err != nil {
			return err
		}
		if len(doomed) == 0 {
			continue
		}

		p.announceKillLocked(ended, lost, doomed)
		if err := p.db.kill(ctx, account, lost); err != nil {
			return err
		}
	}
	return nil
}

// sudoGroups are the groups that distributions let use sudo.
var sudoGroups = []string{"admin", "sudo", "wheel"}

// coveredOnlyBy returns which processes depend on a hold, given the others that remain.
func coveredOnlyBy(h *hold, others []*hold) (_ selection, found bool) {
	if len(others) == 0 {
		return everything, true
	}

	// sudo-rs reads the group database, so a command under sudo may depend on a group that none of its
	// processes has. Any group can be the one, unless the account keeps a group that is known to be.
	kept := groupsOf(others)
	keepsSudo := slices.ContainsFunc(kept, func(group string) bool { return slices.Contains(sudoGroups, group) })
	lost := selection{groups: missingFrom(kept, h.Grant.Groups), sudo: !keepsSudo}
	return lost, len(lost.groups) > 0
}

// groupsOf returns the groups that holds give together, sorted.
func groupsOf(holds []*hold) (groups []string) {
	for _, h := range holds {
		groups = textlist.Union(groups, h.Grant.Groups)
	}
	return groups
}

// missingFrom returns the groups in want that have lacks.
func missingFrom(have, want []string) []string {
	return slices.DeleteFunc(slices.Clone(want), func(group string) bool { return slices.Contains(have, group) })
}
