// Package personalaccounts creates, unlocks and locks people's own accounts on a Linux host.
//
// Each session leaves a hold on its account (holds.go), which lasts as long as the access behind it,
// unless the account has no processes left. An account is unlocked while it has a session, or a hold
// and background jobs, and it has the groups of all its holds. The host keeps asking the voters about
// each hold, and ends one that they do not confirm. So it never needs to hear of a revocation.
//
// A process keeps the groups that it started with, whatever /etc/group lists later. So the end of the
// last hold also kills the account's processes, and the loss of a group kills those that have it.
//
// Holds are saved (saved.go), so that jobs survive a restart of the agent. While no agent runs, a guard
// process ends them on time (guard.go).
package personalaccounts

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/sleep"
	"fleet/node/peer/rpc"
	"fleet/node/spec/accountname"
	"fleet/node/system/process"
)

const (
	reviewInterval = 10 * time.Second // between checks of holds, and retries of failed locks

	// settleTime passes between a change and its review, so that a shell that was just hung up is not
	// taken for a background job.
	settleTime = time.Second
)

// Host is the host that has the accounts.
type Host interface {
	Fleet() fleet.ID
	Voters() []fleet.NodeID
	Left() bool
	RPC() *rpc.Client
	Log(component string) *slog.Logger
}

// database changes the accounts of the operating system. Each change can be repeated.
type database interface {
	list() ([]fleet.PersonalAccount, error)
	create(ctx context.Context, a fleet.PersonalAccount) error
	unlock(ctx context.Context, a fleet.PersonalAccount, groups []string) error
	lock(ctx context.Context, a fleet.PersonalAccount) error

	// lookUp returns an account for a login that does not get the groups in without.
	lookUp(ctx context.Context, a fleet.PersonalAccount, without []string) (process.Account, error)

	processes(a fleet.PersonalAccount, s selection) ([]userProcess, error)
	kill(ctx context.Context, a fleet.PersonalAccount, s selection) error

	// tell writes a line to the account's terminals.
	tell(a fleet.PersonalAccount, text string)
}

// Part implements runcmd.PersonalAccounts.
type Part struct {
	db      database
	voters  voters
	store   store
	log     func() *slog.Logger
	wake    chan struct{}                 // tells Run that there is something to review
	failure atomic.Pointer[fleet.Warning] // nil while no account has more access than it should

	// startGuard makes sure that a guard runs. It is nil if no process can outlive the agent.
	startGuard func(context.Context) error

	sending sync.Mutex // held while uses of groups are reported; taken before mu

	mu      sync.Mutex // guards the fields below, and serializes changes of accounts
	state   savedState
	loaded  bool                                   // state includes what earlier agents left
	applied map[fleet.PersonalAccount]accountState // as last set, so that a review need not run usermod
	stopped bool                                   // Run has ended
}

// New returns the Part for h.
func New(h Host) *Part {
	log := func() *slog.Logger { return h.Log("accounts") }
	return newPart(&system{fleet: h.Fleet()}, hostVoters{h}, newStateFile(h.Fleet()), log)
}

func newPart(db database, v voters, s store, log func() *slog.Logger) *Part {
	return &Part{
		db:      db,
		voters:  v,
		store:   s,
		log:     log,
		wake:    make(chan struct{}, 1),
		applied: map[fleet.PersonalAccount]accountState{},
	}
}

func canManageAccounts() bool { return runtime.GOOS == "linux" && os.Geteuid() == 0 }

// Run takes over the holds of the previous agent, and locks the other accounts, which a power
// failure may have left open. It then reviews the holds, and retries failed locks.
func (p *Part) Run(ctx context.Context) error {
	defer p.stop(ctx)
	for {
		var due <-chan time.Time // nil while there is nothing to review
		if busy := p.review(ctx); busy {
			due = time.After(p.untilNextReview())
			p.ensureGuard(ctx)
		}

		select {
		case <-ctx.Done():
			return nil
		case <-due:
		case <-p.wake:
			if !sleep.For(ctx, settleTime) {
				return nil
			}
		}
	}
}

// review brings all accounts up to date, and reports whether anything needs another review.
func (p *Part) review(ctx context.Context) (busy bool) {
	p.settle(ctx) // loads the holds at first, and drops those that nothing needs
	p.confirmHolds(ctx)

	p.mu.Lock()
	p.settleLocked(ctx)
	p.warnOwnersLocked()
	p.noteGroupUsesLocked()
	p.saveLocked()
	p.mu.Unlock()

	p.sendGroupUses(ctx)

	p.mu.Lock()
	defer p.mu.Unlock()
	return len(p.state.Holds) > 0 || len(p.state.Unsent) > 0 || p.failure.Load() != nil
}

func (p *Part) scheduleReview() {
	select {
	case p.wake <- struct{}{}:
	default: // a review is already scheduled
	}
}

// stop leaves the holds to the guard. If there can be none, it ends them, because nothing else would.
func (p *Part) stop(ctx context.Context) {
	ctx = context.WithoutCancel(ctx)
	p.settle(ctx) // loads the holds, if no review has
	guarded := p.ensureGuard(ctx)

	p.mu.Lock()
	defer p.mu.Unlock()
	switch {
	case p.voters.hasLeft():
		p.endAllLocked(reasonLeft)
		p.stopped = true
	case !guarded:
		p.endAllLocked(reasonUnguarded)
		p.stopped = true
	}
	p.settleLocked(ctx)
	p.noteGroupUsesLocked()
	p.saveLocked()
}

// Warnings reports accounts that could not be locked.
func (p *Part) Warnings() []fleet.Warning {
	if w := p.failure.Load(); w != nil {
		return []fleet.Warning{*w}
	}
	return nil
}

// Acquire creates or unlocks the account of a session. digest comes from its verified ticket.
func (p *Part) Acquire(ctx context.Context, session fleet.CommandID, digest fleet.Digest) (process.Account, []string, error) {
	if !canManageAccounts() {
		return process.Account{}, nil, errors.New("personal accounts require an agent that runs as root")
	}
	return p.acquire(ctx, session, digest)
}

func (p *Part) acquire(ctx context.Context, session fleet.CommandID, digest fleet.Digest) (process.Account, []string, error) {
	terms, err := p.voters.terms(ctx, &rpc.RecordRequest{Command: session})
	if err != nil {
		return process.Account{}, nil, err
	}

	// The grant comes from a single voter, but k voters signed the digest.
	if terms.Personal == nil || terms.Personal.Digest() != digest {
		return process.Account{}, nil, errors.New("a voter described a personal account that does not match the session's ticket")
	}
	if err := accountname.Check(terms.Personal.Account); err != nil {
		return process.Account{}, nil, err
	}

	h := &hold{Session: session, Grant: *terms.Personal, open: true}
	h.confirm(terms)
	account, notices, err := p.open(ctx, h)
	if err != nil {
		return process.Account{}, nil, err
	}

	// Report shared groups before the session starts, because root could suppress the report.
	p.sendGroupUses(ctx)
	return account, notices, nil
}

// open adds the hold of a new session, and returns its account with the notices for its owner.
func (p *Part) open(ctx context.Context, h *hold) (process.Account, []string, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	defer p.scheduleReview()
	defer p.saveLocked()
	owned := h.Grant.Account

	// The new session must not cover processes whose access has already ended.
	p.settleLocked(ctx)
	if err := p.db.create(ctx, owned); err != nil {
		return process.Account{}, nil, err
	}

	// Add the hold first, so that Release also undoes an unlock that fails halfway.
	p.state.Holds = append(p.state.Holds, h)
	groups := groupsOf(p.liveHoldsLocked(owned))
	delete(p.applied, owned) // someone may have changed the account by hand
	if err := p.applyLocked(ctx, owned, unlockedWith(groups)); err != nil {
		h.Over = reasonFailed
		return process.Account{}, nil, err
	}

	// Without the groups of other holds, this session is not killed when they end.
	account, err := p.db.lookUp(ctx, owned, missingFrom(h.Grant.Groups, groups))
	if err != nil {
		h.Over = reasonFailed
		return process.Account{}, nil, err
	}

	p.noteGroupUsesLocked()
	return account, p.takeNoticesLocked(owned), nil
}

// Release takes away the access that only this session needed, even if ctx is done.
func (p *Part) Release(ctx context.Context, session fleet.CommandID) {
	p.mu.Lock()
	defer p.mu.Unlock()
	defer p.scheduleReview()

	p.closeHoldLocked(session)
	if p.stopped {
		p.endAllLocked(reasonUnguarded)
	}
	p.settleLocked(ctx)
	p.saveLocked()
}
