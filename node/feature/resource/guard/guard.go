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
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"reflect"
	"slices"
	"sync/atomic"
	"time"

	"fleet/node/feature/resource/converge"
	"fleet/node/fleet"
	"fleet/node/lib/private"
	"fleet/node/lib/sleep"
	"fleet/node/peer/netcheck"
)

// Member is a host that belongs to a fleet. The guard verifies connectivity only on such hosts.
type Member interface {
	Witnesses() netcheck.Witnesses
	Log(component string) *slog.Logger
}

const (
	guardFile    = "guard.json"
	guardVersion = 1
	maxRollbacks = 256 // how many rollbacks are remembered

	settleTime   = 2 * time.Second  // a reload can return before it takes effect
	verifyTime   = 20 * time.Second // how long to wait for the links to work again
	verifyRounds = 3                // minimum number of checks, however slow the host is
	firstBackoff = time.Hour        // doubles with each rollback
	maxDoublings = 5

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

// guardState is the content of guardFile.
type guardState struct {
	Version   int            `json:"version"`
	Pending   *pendingChange `json:"pending,omitempty"`
	Rollbacks []rollback     `json:"rollbacks,omitempty"` // oldest first
}

// pendingChange is a change that has not been verified yet.
type pendingChange struct {
	Change  string `json:"change"`
	Subject string `json:"subject"`
	Undo    Undo   `json:"undo"`
}

// rollback remembers a change that was rolled back.
type rollback struct {
	Change string    `json:"change"`
	Reason string    `json:"reason"`
	At     time.Time `json:"at"`
	Cuts   int       `json:"cuts"` // how often it cut the host off
}

// backoff is how long scheduled runs do not try the change again.
func (r rollback) backoff() time.Duration {
	if r.Cuts <= 0 {
		return 0
	}
	return firstBackoff << min(r.Cuts-1, maxDoublings)
}

// checkBackoff fails if it is too early for a scheduled run to try the change again.
func (r rollback) checkBackoff() error {
	since := time.Since(r.At) // negative if the clock was set back
	if since < 0 || since >= r.backoff() {
		return nil
	}
	next := r.At.Add(r.backoff()).UTC().Format(time.RFC3339)
	return fmt.Errorf("rolled back earlier, next attempt after %s: %s", next, r.Reason)
}

// take removes and returns the rollback of a change. Its Reason is "" if there was none.
func (st *guardState) take(change string) rollback {
	i := slices.IndexFunc(st.Rollbacks, func(r rollback) bool { return r.Change == change })
	if i < 0 {
		return rollback{Change: change}
	}
	r := st.Rollbacks[i]
	st.Rollbacks = slices.Delete(st.Rollbacks, i, i+1)
	return r
}

// Values for the argument cuts of recordRollback.
const (
	keepBackoff   = 0 // the change was interrupted, and is not known to be harmful
	extendBackoff = 1 // the change cut the host off, or disrupted a service
)

// recordRollback records why the pending change is rolled back, and adds cuts to its count.
func (st *guardState) recordRollback(reason string, cuts int) {
	r := st.take(st.Pending.Change)
	r.Reason = reason
	r.At = time.Now()
	r.Cuts += cuts

	excess := max(0, len(st.Rollbacks)+1-maxRollbacks)
	st.Rollbacks = append(st.Rollbacks[excess:], r)
}

// Guard rolls back a change that cuts the host off from the fleet.
type Guard struct {
	host    converge.Host
	member  Member // nil outside a fleet
	restore Restorers

	turn   chan struct{} // full while the guard is held
	holder atomic.Pointer[converge.Step]

	// Only the guard's holder may use these.
	open     *guardState // set while Protect applies a change
	restored bool        // fleet's nftables table has been loaded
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

func (g *Guard) load() (*guardState, error) {
	path := g.host.File(guardFile)
	st := &guardState{Version: guardVersion}
	b, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return st, nil
	}
	if err != nil {
		return nil, err
	}

	if err := json.Unmarshal(b, st); err != nil {
		return nil, fmt.Errorf("%s is damaged; remove it to continue: %w", path, err)
	}
	if st.Version != guardVersion {
		return nil, fmt.Errorf("%s has the unsupported version %d", path, st.Version)
	}
	return st, nil
}

func (g *Guard) store(st *guardState) error {
	b, err := json.Marshal(st)
	if err != nil {
		return err
	}
	return private.Replace(g.host.File(guardFile), b, 0o600)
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
	if !g.restored {
		g.restored = true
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

	// An earlier rollback of this change moves to the end of the list, so that it is evicted last.
	change := fleet.Sum([]byte(c.ID)).String()
	last := st.take(change)
	rolledBackBefore := last.Reason != ""
	if rolledBackBefore {
		st.Rollbacks = append(st.Rollbacks, last)
	}

	scheduled := len(s.Ticket) == 0 // only a command has a ticket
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
		// Store a copy, because a rollback needs st unchanged if storing fails.
		done := guardState{Version: guardVersion, Rollbacks: slices.Clone(st.Rollbacks)}
		done.take(st.Pending.Change) // the change works now, so forget any earlier rollback

		if err := g.store(&done); err != nil { // still pending on disk, so an agent restart would roll it back anyway
			return g.rollBack(ctx, st, err, undoAttempts)
		}
		return nil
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
	err := g.Revert(ctx, pending.Undo)
	for attempt := 1; err != nil && attempt < attempts; attempt++ {
		sleep.For(ctx, time.Duration(attempt)*time.Second)
		err = g.Revert(ctx, pending.Undo)
	}

	st.Pending = nil
	if err := g.store(st); err != nil {
		g.log().Error("cannot record a rollback", "subject", pending.Subject, "err", err)
	}

	if err != nil {
		g.log().Error("rollback failed", "subject", pending.Subject, "cause", cause, "err", err)
		return fmt.Errorf("%w; %w: %w", cause, ErrRollbackFailed, err)
	}
	if reflect.ValueOf(pending.Undo).IsZero() { // nothing had changed yet
		return cause
	}
	g.log().Warn("change rolled back", "subject", pending.Subject, "cause", cause)
	return fmt.Errorf("rolled back: %w", cause)
}

// probeBaseline returns the links that work before a change. A link that it misses is not
// protected, so it tries twice. If the step came in a command, the fleet was reachable a moment
// ago. The witnesses may then have cut themselves off with a change of their own, so it waits
// long enough for them to roll it back.
func probeBaseline(ctx context.Context, w netcheck.Witnesses, scheduled bool) netcheck.Report {
	const (
		minRounds           = 2
		witnessRollbackTime = 3 * verifyTime
	)

	r := netcheck.Report{}
	start := time.Now()
	complete := func() bool { return w.Complete(r) }
	for round := 1; ; round++ {
		w.Measure(ctx, r, complete)
		witnessesMayReturn := !scheduled && w.Offline(r) && time.Since(start) < witnessRollbackTime
		giveUp := round >= minRounds && !witnessesMayReturn
		if complete() || giveUp {
			return r
		}
		if !sleep.For(ctx, time.Second) {
			return r
		}
	}
}

// awaitLinksRestored returns nil once the links that worked before the change work again.
func awaitLinksRestored(ctx context.Context, w netcheck.Witnesses, before netcheck.Report) error {
	if w.Offline(before) {
		return nil
	}

	after := netcheck.Report{}
	start := time.Now()
	for round := 1; sleep.For(ctx, settleTime); round++ {
		w.Measure(ctx, after, func() bool { return w.Lost(before, after) == nil })
		err := w.Lost(before, after)
		giveUp := round >= verifyRounds && time.Since(start) >= verifyTime
		if err == nil || giveUp {
			return err
		}
	}
	return context.Cause(ctx)
}
