package personalaccounts

// Jobs survive the agent, but their access must still end if it does not come back. So while there are
// holds, a guard runs beside it. The guard is this binary, outside the agent's service. It does nothing
// while an agent runs. Otherwise it reviews the holds as an agent would that cannot reach a voter.

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/bounded"
	"fleet/node/lib/sleep"
	"fleet/node/lib/textlist"
	"fleet/node/system/process"
)

// GuardCommand is the hidden subcommand that runs the guard. Its argument is the fleet's ID.
const GuardCommand = "__guard-accounts"

const (
	guardStartTimeout = 3 * time.Second
	guardStartPoll    = 20 * time.Millisecond
)

var errLocked = errors.New("another process has the lock")

// GuardIn lets jobs survive the agent. The guard runs in cgroups, which must outlive the agent too.
func (p *Part) GuardIn(cgroups *process.Cgroups, id fleet.ID) {
	p.startGuard = func(ctx context.Context) error { return startGuard(ctx, cgroups, id) }
}

// ensureGuard reports whether there is a guard for the holds. Without holds, it starts none.
func (p *Part) ensureGuard(ctx context.Context) bool {
	p.mu.Lock()
	needed := len(p.state.Holds) > 0
	p.mu.Unlock()
	if !needed || p.startGuard == nil {
		return false
	}

	if err := p.startGuard(ctx); err != nil {
		p.log().Warn("cannot start the guard of personal accounts; their jobs are killed if the agent stops", "err", err)
		return false
	}
	return true
}

// startGuard returns once a guard runs.
func startGuard(ctx context.Context, cgroups *process.Cgroups, id fleet.ID) error {
	marker := newStateFile(id).guardPath()
	if isLocked(marker) {
		return nil
	}

	guard, err := process.Start(context.WithoutCancel(ctx), process.Spec{
		Args:    []string{fmt.Sprintf("/proc/%d/exe", os.Getpid()), GuardCommand, string(id)},
		Cgroups: cgroups,
		Mark:    "accounts/" + string(id),
	})
	if err != nil {
		return err
	}
	go guard.Wait() // nothing waits for this, because the guard is meant to outlive the agent

	ctx, cancel := context.WithTimeout(ctx, guardStartTimeout)
	defer cancel()
	for sleep.For(ctx, guardStartPoll) {
		if isLocked(marker) {
			return nil
		}
	}
	return fmt.Errorf("it did not start within %s", guardStartTimeout)
}

func isLocked(path string) bool {
	lock, err := tryLock(path)
	if err == nil {
		unlock(lock)
	}
	return errors.Is(err, errLocked)
}

// RunGuard is the main function of GuardCommand. It returns when no holds are left. If it is told to
// stop while no agent runs, it ends them all.
func RunGuard(ctx context.Context, fleetID string) error {
	id, err := fleet.ParseID(fleetID)
	if err != nil {
		return err
	}
	marker, err := lockShared(newStateFile(id).guardPath())
	if err != nil {
		return err
	}
	defer unlock(marker)

	for wait := reviewInterval; ; {
		stopping := !sleep.For(ctx, wait)
		var busy bool
		wait, busy, err = guardOnce(context.WithoutCancel(ctx), id, stopping)
		if err != nil || !busy || stopping {
			return err
		}
	}
}

// guardOnce reviews the holds if no agent runs. It returns whether any remain, and when to look again.
func guardOnce(ctx context.Context, id fleet.ID, stopping bool) (wait time.Duration, busy bool, err error) {
	file := newStateFile(id)
	file.lock, err = tryLock(file.lockPath())
	if errors.Is(err, errLocked) {
		return reviewInterval, len(peekHolds(file.path())) > 0, nil
	}
	if err != nil {
		return 0, false, err
	}
	defer unlock(file.lock)

	p := newPart(&system{fleet: id}, noVoters{}, file, discardLog)
	p.reviewUnattended(ctx, stopping)
	return p.untilNextReview(), len(p.state.Holds) > 0, nil
}

// discardLog is the log without an agent. What is killed then is in the saved notices and reports.
func discardLog() *slog.Logger { return slog.New(slog.DiscardHandler) }

// reviewUnattended is one review of the guard.
func (p *Part) reviewUnattended(ctx context.Context, stopping bool) {
	p.review(ctx)
	if stopping {
		p.stop(ctx)
	}
}

// peekHolds reads the holds of a state file without taking it over. It returns none if it cannot.
func peekHolds(path string) []*hold {
	content, err := bounded.ReadFile(path, maxStateFile)
	if err != nil {
		return nil
	}
	saved, _ := parseState(content) // the next agent reports a damaged file
	return saved.Holds
}

// savedFleets returns the fleets that have a state file on this host.
func savedFleets() (ids []fleet.ID) {
	paths, _ := filepath.Glob(newStateFile("*").path()) // the pattern is valid
	for _, path := range paths {
		name := strings.TrimSuffix(strings.TrimPrefix(path, statePrefix), filepath.Ext(path))
		if id, err := fleet.ParseID(name); err == nil {
			ids = append(ids, id)
		}
	}
	return ids
}

// InUse returns the names of the personal accounts that have sessions or jobs on this host.
func InUse() (names []string) {
	for _, id := range savedFleets() {
		for _, h := range peekHolds(newStateFile(id).path()) {
			names = textlist.Union(names, []string{h.Grant.Account.Name})
		}
	}
	return names
}

// EndAll does at once what the guard would do later: it locks the accounts that a stopped agent has
// left in use, and kills their jobs.
func EndAll(ctx context.Context) error {
	for _, id := range savedFleets() {
		file := newStateFile(id)
		p := newPart(&system{fleet: id}, noVoters{}, file, discardLog)
		p.stop(ctx)
		if file.lock != nil {
			unlock(file.lock)
		}
		if failure := p.failure.Load(); failure != nil {
			return errors.New(failure.Message)
		}
	}
	return nil
}
