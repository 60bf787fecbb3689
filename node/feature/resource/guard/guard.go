// Package guard rolls back a change that fails or cuts the host off from the fleet, even if the
// agent dies in between. An action uses it like this:
//
//	release, err := g.Hold(ctx, s) // before it reads the state that it may change
//	...
//	defer release()
//	...
//	err = g.Protect(ctx, s, guard.Change{ID: ..., Undo: ...}, apply)
//
// Connectivity is tested with witnesses, which are other hosts of the fleet. The guard probes its
// links with them before and after the change, and compares the results.
package guard

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"reflect"
	"slices"
	"sync/atomic"
	"time"

	"fleet/node/feature/resource/converge"
	"fleet/node/fleet"
	"fleet/node/lib/sleep"
	"fleet/node/peer/netcheck"
)

// Member is a host that belongs to a fleet. The guard verifies connectivity only on such hosts.
type Member interface {
	Witnesses() netcheck.Witnesses
	Log(component string) *slog.Logger
}

// These limit how often a rollback is attempted.
const (
	failedApplyAttempts = 1  // for a change that returned an error
	undoAttempts        = 3  // for a change that was applied in full
	recoveryAttempts    = 10 // the firewall may still be starting after a reboot
)

// Change describes a change.
type Change struct {
	ID   string // equal for equal changes, such as path, content and reload; only its digest is stored
	Undo Undo

	// MustVerify rejects the change if its effect on connectivity cannot be tested.
	MustVerify bool

	Retry bool // an earlier rollback does not delay the change
	Local bool // the change cannot affect connectivity, so that is not tested
}

// disruption is the error of a change that interrupted a service. Scheduled runs back off, as
// after a change that cut the host off.
type disruption struct{ error }

// DisruptionIf marks err, which may be nil, as a disruption if a service was interrupted.
func DisruptionIf(interrupted bool, err error) error {
	if interrupted && err != nil {
		return disruption{err}
	}
	return err
}

// ErrRollbackFailed is wrapped in the error of a change that could not be reverted.
var ErrRollbackFailed = errors.New("the rollback failed")

// Guard rolls back a change that cuts the host off from the fleet.
type Guard struct {
	host    converge.Host
	member  Member // nil outside a fleet
	restore Restorers

	turn   chan struct{} // full while the guard is held
	holder atomic.Pointer[converge.Step]

	// Only the guard's holder may use these.
	open        *guardState // set while Protect applies a change
	tableLoaded bool        // Hold has tried to load fleet's nftables table
}

// New returns the guard of a host. Outside a fleet, member is nil.
func New(host converge.Host, member Member, restore Restorers) *Guard {
	return &Guard{host: host, member: member, restore: restore, turn: make(chan struct{}, 1)}
}

func (g *Guard) log() *slog.Logger {
	if g.member != nil {
		return g.member.Log("guard")
	}
	return slog.New(slog.DiscardHandler)
}

// Recover rolls back a change that was left unverified before the agent restarted. It only
// acquires and releases the guard, because Hold performs the rollback.
func (g *Guard) Recover(ctx context.Context) {
	if release, err := g.Hold(ctx, &converge.Step{}); err == nil {
		release()
	} else if ctx.Err() == nil {
		g.log().Error("cannot check for an unverified change", "err", err)
	}
}

// Hold waits until no other change is unverified, and blocks new ones until release is called.
// Otherwise a step could rely on state that is about to be rolled back. It rolls back any
// change that an earlier agent left unverified, and the first call loads fleet's nftables
// table.
func (g *Guard) Hold(ctx context.Context, s *converge.Step) (release func(), err error) {
	if g.holder.Load() == s { // a nested call, as from Protect; the outer one releases the guard
		return func() {}, nil
	}

	select {
	case g.turn <- struct{}{}:
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}
	g.holder.Store(s)
	release = func() {
		g.holder.Store(nil)
		<-g.turn
	}

	recoveryErr := g.rollBackUnverified(ctx)

	// The table is loaded after the rollback, which can restore its file, and even if the guard's
	// own file is unreadable.
	if !g.tableLoaded {
		g.tableLoaded = true
		if err := g.restore.Table(context.WithoutCancel(ctx), g.host); err != nil {
			g.log().Error("cannot restore the firewall", "err", err)
		}
	}

	if recoveryErr != nil {
		release()
		return nil, recoveryErr
	}
	return release, nil
}

// rollBackUnverified reverts the change that an earlier agent left pending, if there is one.
func (g *Guard) rollBackUnverified(ctx context.Context) error {
	st, err := g.load()
	if err != nil {
		return err
	}
	if st.Pending != nil {
		cause := errors.New("the agent stopped before it verified the change")
		st.recordRollback(cause.Error(), keepBackoff)
		_ = g.rollBack(ctx, st, cause, recoveryAttempts) // rollBack logs errors
	}
	return nil
}

// Protect calls apply, and reverts the change if apply fails, if ctx ends first, or if the host
// loses links that it had before. The undo is on disk before apply is called.
func (g *Guard) Protect(ctx context.Context, s *converge.Step, c Change, apply func() error) error {
	release, err := g.Hold(ctx, s)
	if err != nil {
		return err
	}
	defer release()

	st, err := g.load()
	if err != nil {
		return err
	}

	change := fleet.Sum([]byte(c.ID)).String()
	last, rolledBackBefore := st.recallRollback(change)

	// A scheduled run would repeat a harmful change at every interval, so it has to back off. A step
	// that arrived in a command, which carries a signed ticket, may try again at once.
	scheduled := len(s.Ticket) == 0
	if scheduled && !c.Retry {
		if err := last.checkBackoff(); err != nil {
			return err
		}
	}

	// Measure connectivity before the change. Without witnesses, nothing is verified.
	var w netcheck.Witnesses
	if g.member != nil && !c.Local {
		w = g.member.Witnesses()
	}
	before := probeBaseline(ctx, w, scheduled)
	unreachable := w.Offline(before) && len(w.Hosts) > 0
	switch {
	case ctx.Err() != nil:
		return context.Cause(ctx)
	case c.MustVerify && !w.CoversPort(before):
		return errors.New("not applied: the change affects fleet's own port, and no other host can verify that the port stays reachable")
	case unreachable && rolledBackBefore:
		return fmt.Errorf("rolled back earlier, and not tried again while the fleet is unreachable: %s", last.Reason)
	case unreachable:
		fmt.Fprintf(s.Stderr, "%s: the fleet was unreachable before the change, so connectivity is not verified\n", s.Subject)
	}

	st.Pending = &pendingChange{Change: change, Subject: s.Subject, Undo: c.Undo}
	if err := g.store(st); err != nil {
		return fmt.Errorf("not applied: cannot store the rollback: %w", err)
	}
	g.open = st
	defer func() { g.open = nil }()

	if err := apply(); err != nil {
		if errors.As(err, &disruption{}) {
			st.recordRollback(err.Error(), extendBackoff)
		}
		return g.rollBack(ctx, st, err, failedApplyAttempts)
	}
	return g.keepOrRollBack(ctx, st, w, before)
}

// keepOrRollBack keeps the pending change if the links that worked before it still work.
func (g *Guard) keepOrRollBack(ctx context.Context, st *guardState, w netcheck.Witnesses, before netcheck.Report) error {
	lost := awaitLinksRestored(ctx, w, before)
	if lost == nil {
		return g.keep(ctx, st)
	}

	if ctx.Err() != nil {
		stopped := errors.New("the step was stopped before it verified the change")
		st.recordRollback(stopped.Error(), keepBackoff)
		return g.rollBack(ctx, st, stopped, undoAttempts)
	}

	// The change has cut the host off. Revert it, and report if that does not help.
	st.recordRollback(lost.Error(), extendBackoff)
	err := g.rollBack(ctx, st, lost, undoAttempts)
	if awaitLinksRestored(ctx, w, before) != nil && ctx.Err() == nil {
		return fmt.Errorf("%w; connectivity has not returned", err)
	}
	return err
}

// keep makes the pending change final. If that cannot be stored, the change remains pending on disk,
// and the next Hold would roll it back. So keep rolls it back now, while the step can report that.
func (g *Guard) keep(ctx context.Context, st *guardState) error {
	// Store a copy, because a rollback needs st unchanged.
	done := guardState{Version: guardVersion, Rollbacks: slices.Clone(st.Rollbacks)}
	done.take(st.Pending.Change) // the change works now, so forget any earlier rollback

	if err := g.store(&done); err != nil {
		return g.rollBack(ctx, st, err, undoAttempts)
	}
	return nil
}

// PendingUndo returns the undo record of the change that Protect is applying, for apply to amend.
func (g *Guard) PendingUndo() *Undo { return &g.open.Pending.Undo }

// StoreUndo makes an amended undo record survive a crash.
func (g *Guard) StoreUndo() error {
	if err := g.store(g.open); err != nil {
		return fmt.Errorf("cannot store the rollback: %w", err)
	}
	return nil
}

// rollBack reverts the pending change, even if ctx has ended, and returns the step's error.
// An undo that keeps failing is dropped, because it would overwrite later changes.
func (g *Guard) rollBack(ctx context.Context, st *guardState, cause error, attempts int) error {
	ctx = context.WithoutCancel(ctx)
	pending := st.Pending
	revertErr := g.Revert(ctx, pending.Undo)
	for attempt := 1; revertErr != nil && attempt < attempts; attempt++ {
		sleep.For(ctx, time.Duration(attempt)*time.Second)
		revertErr = g.Revert(ctx, pending.Undo)
	}

	st.Pending = nil
	if err := g.store(st); err != nil {
		g.log().Error("cannot record a rollback", "subject", pending.Subject, "err", err)
	}

	if revertErr != nil {
		g.log().Error("rollback failed", "subject", pending.Subject, "cause", cause, "err", revertErr)
		return fmt.Errorf("%w; %w: %w", cause, ErrRollbackFailed, revertErr)
	}
	if reflect.ValueOf(pending.Undo).IsZero() { // nothing had changed yet
		return cause
	}
	g.log().Warn("change rolled back", "subject", pending.Subject, "cause", cause)
	return fmt.Errorf("rolled back: %w", cause)
}
