package raftfsm

// This file moves fleet time back. Package timereset explains the design.
//
// A reset works on a copy of the state. It first ends or deletes what has a signed expiry. It then
// restamps the remaining rows, and loads them like a snapshot, which rebuilds the operators and roles
// and verifies the result.

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/wire"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
	"fleet/raftfsm/timereset"
)

// TimeResetEffects describes what a reset of fleet time changes.
type TimeResetEffects struct {
	From, To time.Time

	Leases      []fleet.OperatorName `json:",omitempty"` // leases and logins that were in use, and end
	Activations []fleet.ActivationID `json:",omitempty"` // activations that were usable, and end
	Silences    []string             `json:",omitempty"` // the codes of silences that end
	Operators   []OperatorExpiry     `json:",omitempty"` // temporary operators whose expiry changes
	Definitions []string             `json:",omitempty"` // those whose dates need a review

	Commands   int // deleted from the history
	WindowRuns int // deleted from the history
}

// OperatorExpiry is when a temporary operator's permissions end after a reset.
type OperatorExpiry struct {
	Name    fleet.OperatorName
	Until   time.Time
	Expired bool
}

// PlanTimeReset returns the statement that moves fleet time back to now, for the root key to sign.
// sinceLastEntry is how long fleet time has run on after the last entry. It changes nothing.
func (f *FSM) PlanTimeReset(epoch uint32, now time.Time, sinceLastEntry time.Duration) (*timereset.Reset, *TimeResetEffects, error) {
	store := f.Store().Snapshot()
	reset := &timereset.Reset{
		Fleet: f.fleet,
		Epoch: epoch,
		From:  store.LastStamp() + int64(sinceLastEntry),
		Base:  now.Truncate(time.Second).UnixNano(),
		Line:  store.Audit().Seq,
	}
	if err := checkResettable(store.View, reset); err != nil {
		return nil, nil, err
	}

	effects := f.endTemporary(store, reset)
	err := (&snapshot{store: store}).emit(func(_ string, row any) error {
		_, stamps := copyWithStamps(row)
		for _, stamp := range stamps {
			if reset.Base < *stamp && *stamp <= reset.From {
				reset.Was = append(reset.Was, *stamp)
			}
		}
		return nil
	})
	slices.Sort(reset.Was)
	reset.Was = slices.Compact(reset.Was)

	effects.Operators = operatorsAfterReset(store.View, reset)
	effects.Definitions = definitionsToReview(store.View, reset.Base)
	return reset, effects, err
}

// checkResettable returns the reason why a state's time cannot be reset, or nil.
func checkResettable(v state.View, reset *timereset.Reset) error {
	if v.Features() < entry.Level8 {
		return fleet.Errorf(fleet.Conflict, "resetting fleet time requires feature level %d, but the fleet has level %d", entry.Level8, v.Features()).
			WithHint("start the voters again, and upgrade them first: fleet upgrade")
	}
	if v.LastStamp() <= reset.Base+int64(entry.Skew) {
		return fleet.Errorf(fleet.Conflict, "fleet time needs no reset: the last change is dated %s, and this host's clock shows %s",
			formatTime(v.LastStamp()), formatTime(reset.Base)).
			WithHint("if the clock is still ahead, set it first")
	}

	// The root key has signed these times, so they cannot be restamped.
	earliest := firstOperator(v).Created
	for _, earlier := range v.TimeResets() {
		earliest = earlier.To()
	}
	if reset.Base <= earliest {
		return fleet.Errorf(fleet.Conflict, "this host's clock shows %s, but fleet time cannot go back before %s, when the fleet was created or last reset",
			formatTime(reset.Base), formatTime(earliest)).
			WithHint("check this host's clock")
	}

	if open := v.OpenExecutions(); len(open) > 0 {
		return fleet.Errorf(fleet.Conflict, "fleet time cannot be reset while runs are open: %s %s (%s), of %d in all",
			open[0].Type, open[0].Name, open[0].ID, len(open)).
			WithHint("start the voters again, and let them finish or stop them")
	}
	if open := v.OpenCommands(); len(open) > 0 {
		return fleet.Errorf(fleet.Conflict, "fleet time cannot be reset while commands or sessions are open: %s, of %d in all", open[0].ID, len(open)).
			WithHint("start the voters again, and let them finish or cancel them: fleet command ls")
	}
	return nil
}

// ResetTime replaces the state with one whose time is reset. signed is the result of PlanTimeReset for
// this state, signed by the root key. On failure, the state is unchanged. Call it only on a stopped voter.
func (f *FSM) ResetTime(signed []byte) error {
	old := f.Store()
	reset, err := timereset.Parse(signed, []fleet.PublicKey{old.RootKey()})
	if err != nil {
		return err
	}
	if err := checkResettable(old.View, reset); err != nil {
		return err
	}

	store := old.Snapshot()
	f.endTemporary(store, reset)
	txn := store.Write()
	txn.AddTimeReset(reset)
	txn.Commit()

	r := newRestorer(f.fleet, state.New())
	defer r.step.Abort()
	err = (&snapshot{store: store, applied: f.Applied()}).emit(func(table string, row any) error {
		if err := tables[tableIndex(table)].load(r, wire.MustMarshal(restamp(row, reset))); err != nil {
			return fmt.Errorf("table %s: %w", table, err)
		}
		return nil
	})
	if err == nil {
		err = r.checkWhole()
	}
	if err != nil {
		return fmt.Errorf("reset fleet time: %w", err)
	}

	r.step.Commit()
	f.store.Store(r.store)
	f.mark(nil)
	old.Abandon()
	return nil
}

// endTemporary ends or deletes the rows that a reset cannot restamp. store must be a private copy.
func (f *FSM) endTemporary(store *state.Store, reset *timereset.Reset) *TimeResetEffects {
	s := &step{Txn: store.Write(), fleet: f.fleet}
	defer s.Commit()
	effects := &TimeResetEffects{From: time.Unix(0, reset.From).UTC(), To: time.Unix(0, reset.Base).UTC()}

	// List the leases first, because ending a login also ends those that it requested.
	for _, l := range s.Leases() {
		if s.LeaseInUse(l, reset.From) {
			effects.Leases = append(effects.Leases, l.Name)
		}
	}
	slices.Sort(effects.Leases)
	effects.Leases = slices.Compact(effects.Leases)
	for _, l := range s.Leases() {
		s.PutLease(endedByReset(l, reset))
	}

	for _, a := range s.Activations() {
		if a.Expires > reset.From && a.Used < a.Limit {
			effects.Activations = append(effects.Activations, a.ID)
		}
		if a.Expires > reset.Base {
			s.revokeActivation(a)
		}
	}

	silences, _ := s.Silences(reset.Base)
	for _, silence := range silences {
		key, _ := state.SilenceCondition(silence)
		if c := s.Condition(key); c.Since > reset.Base { // its end may come from a clock that was ahead
			s.DeleteCondition(c)
			effects.Silences = append(effects.Silences, silence.Code)
		}
	}

	effects.Commands, effects.WindowRuns = s.deleteHistoryAfter(reset.Base)
	s.PruneNonces(entry.MaxStamp, len(s.Nonces())) // timereset.List.CheckProof rejects all of their requests
	if s.PartialChange() != nil {
		s.DeletePartialChange()
	}
	return effects
}

// endedByReset returns a lease that does not work at any time after a reset.
func endedByReset(l *state.Lease, reset *timereset.Reset) *state.Lease {
	ended := *l
	if l.Revoked == 0 && l.Until > reset.Base {
		ended.Revoked = reset.From
		if l.Withdrawn != 0 {
			ended.Withdrawn = reset.From // it must not precede the end
		}
	}

	// Restamping moves the end into the second after Base.
	ended.Review = min(ended.End(), reset.Base+int64(time.Second)) + int64(entry.KeptLease)
	return &ended
}

// deleteHistoryAfter deletes the commands that were sent after a time, and the window runs that were due after it.
func (s *step) deleteHistoryAfter(base int64) (commands, windowRuns int) {
	var gone []*fleet.Command
	for _, c := range s.AllCommands() {
		if c.Created > base {
			gone = append(gone, c)
		}
	}
	s.deleteCommands(gone)

	for _, e := range s.Executions() {
		if e.Type == fleet.WindowType && e.Scheduled() && e.Due > base {
			s.deleteCommands(s.commandsOf(e))
			s.deleteExecution(e)
			windowRuns++
		}
	}
	return len(gone), windowRuns
}

func operatorsAfterReset(v state.View, reset *timereset.Reset) (changed []OperatorExpiry) {
	for _, o := range v.Operators() {
		if until := (timereset.List{reset}).Expiry(reset.Base, o.Until); until != o.Until {
			changed = append(changed, OperatorExpiry{Name: o.Name, Until: time.Unix(0, until).UTC(), Expired: o.Over(reset.From)})
		}
	}
	return changed
}

// definitionsToReview names the definitions that were stored after base, whose dates may be too late.
// It adds all accepted risks and hardening exceptions: they end by fleet time, so the reset can put one back in force.
func definitionsToReview(v state.View, base int64) (names []string) {
	_ = v.AllDefinitions(func(d *fleet.Definition, _ fleet.Digest) error { // the callback never fails
		newest := d.Newest()
		acceptsRisk := d.Type == fleet.RiskAcceptanceType || d.Type == fleet.HardeningExceptionType
		if !newest.Removed && (newest.Stamp > base || acceptsRisk) {
			names = append(names, state.DefinitionNoun(d.Type)+" "+d.Name)
		}
		return nil
	})
	return names
}

// loadTimeReset verifies a reset in a snapshot.
func (r *restorer) loadTimeReset(row *bytesRow) error {
	s := r.step
	if s.Trust() == nil {
		return errNoGenesis
	}
	reset, err := timereset.Parse(row.Bytes, s.Trust().Succession.Keys(s.Fleet().Root))
	if err != nil {
		return err
	}

	overlaps := func(earlier *timereset.Reset) bool { return reset.Base <= earlier.To() }
	if reset.Fleet != s.fleet || reset.To() > s.LastStamp() || slices.ContainsFunc(s.TimeResets(), overlaps) {
		return errors.New("the reset of fleet time does not belong to this state")
	}
	s.AddTimeReset(reset)
	return nil
}

// originalStamp returns the time at which a snapshot's row was applied, before any reset restamped it.
func (r *restorer) originalStamp(stamp int64) int64 { return r.step.TimeResets().Original(stamp) }

// checkTimeResets rejects a snapshot that adds a reset to this replica's state, or omits one. The first
// would move its time back, and the second would let it accept requests from before the reset.
func (r *restorer) checkTimeResets() error {
	resets := r.step.TimeResets()
	if len(resets) > 0 && r.step.Features() < entry.Level8 {
		return errors.New("the feature level does not support a reset of fleet time")
	}
	if r.old.Fleet().Genesis && !resets.Equal(r.old.TimeResets()) {
		return errors.New("the snapshot's resets of fleet time differ from this replica's")
	}
	return nil
}
