package statewriter

import (
	"context"
	"slices"
	"strings"
	"sync"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/sleep"
	"fleet/node/peer/rpc"
	"fleet/raftfsm/entry"
)

// During an upgrade, the voters run different releases. Each release supports the log entries up to
// some feature level, and a release that adds a kind of entry also adds a level. The fleet's own
// level limits the kinds that the leader may propose.
//
// A voter halts at an entry that it cannot read. So the leader proposes new entry kinds only
// after every quorum member has reported support for their feature level over its own RPC
// connection; gossip is not trusted for this. The level is committed to the log and never
// decreases.
//
// A fleet below entry.MinLevel does no work: its voters only replay the log, replicate it and raise the
// level. That step does not wait for members that are offline, or a fleet with a dead voter could neither
// rise nor remove it. Such a member halts when it returns, and continues once it has a newer binary.

const (
	// raiseEvery is how often the leader checks whether the level can be raised.
	raiseEvery = 15 * time.Second

	// raiseRetry is how long a failure to raise the level is cached.
	raiseRetry = 2 * time.Second

	// levelUnknown is the level of a host that did not respond. It is below every real level.
	levelUnknown uint32 = 0
)

// raising holds the result of the last attempt to raise the level.
type raising struct {
	turn chan struct{} // serializes attempts

	mu  sync.Mutex // guards the fields below
	at  time.Time
	err error
}

// recentFailure returns the error of the last attempt, if that ended less than raiseRetry ago.
func (r *raising) recentFailure(now time.Time) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if now.Sub(r.at).Abs() >= raiseRetry {
		return nil
	}
	return r.err
}

func (r *raising) recordAttempt(now time.Time, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.at = now
	r.err = err
}

// requireLevel returns nil if a feature level is in effect, raising the level first if possible.
func (w *Writer) requireLevel(ctx context.Context, need uint32) error {
	if need <= w.cfg.FSM.Store().Features() {
		return nil
	}

	// A draft is a temporary copy of the state, on which changes are tried without committing them.
	if w.cfg.FSM.IsDraft() {
		return fleet.Errorf(fleet.Conflict, "this change requires feature level %d", need).
			WithHint("upgrade the voters: fleet upgrade --help")
	}

	// An attempt contacts every quorum member, so concurrent requests wait for it and share its result.
	select {
	case w.raising.turn <- struct{}{}:
		defer func() { <-w.raising.turn }()
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	if need <= w.cfg.FSM.Store().Features() {
		return nil // another request raised it during the wait
	}

	if err := w.raising.recentFailure(w.cfg.Now()); err != nil {
		return err
	}

	err := w.raiseFeatureLevel(ctx, need)
	w.raising.recordAttempt(w.cfg.Now(), err)
	return err
}

// raiseFeatureLevel raises the level to the highest that all quorum members support. It fails if that is
// below need.
func (w *Writer) raiseFeatureLevel(ctx context.Context, need uint32) error {
	levels, err := w.fetchFeatureLevels(ctx)
	if err != nil {
		return err
	}
	if err := w.checkNoneBehind(levels, need); err != nil {
		return err
	}

	lowest := w.cfg.Level()
	var unreachable []fleet.NodeID
	for id, level := range levels {
		if level == levelUnknown {
			unreachable = append(unreachable, id)
			level = entry.MinLevel
		}
		lowest = min(lowest, level)
	}

	mayLeaveBehind := need <= entry.MinLevel && w.hasMajorityWithout(unreachable)
	if len(unreachable) > 0 && !mayLeaveBehind {
		names := w.joinNames(unreachable)
		return fleet.Errorf(fleet.Conflict,
			"this requires feature level %d, which cannot be confirmed: no response from voter %s", need, names).
			WithHint("start fleet on %s, then try again", names)
	}
	if lowest < need {
		return fleet.Errorf(fleet.Conflict, "this requires feature level %d, but this host supports level %d", need, lowest)
	}

	a, err := w.Propose(ctx, &entry.Features{Stamp: w.cfg.Now().UnixNano(), Level: lowest})
	if err != nil {
		return err
	}
	if a.Err == nil {
		w.cfg.Logger.Info("feature level raised", "level", lowest)
	}
	if w.cfg.FSM.Store().Features() < need {
		return a.Err
	}
	return nil // raised by this entry or a concurrent one
}

// hasMajorityWithout reports whether most voters remain if some members halt.
func (w *Writer) hasMajorityWithout(members []fleet.NodeID) bool {
	voters := w.cfg.FSM.Store().Trust().VoterIDs()
	remaining := 0
	for _, id := range voters {
		if !slices.Contains(members, id) {
			remaining++
		}
	}
	return remaining > len(voters)/2
}

// checkNoneBehind names the voters that report a level below need.
func (w *Writer) checkNoneBehind(levels map[fleet.NodeID]uint32, need uint32) error {
	var behind []fleet.NodeID
	for id, level := range levels {
		if level != levelUnknown && level < need {
			behind = append(behind, id)
		}
	}
	if len(behind) == 0 {
		return nil
	}

	names := w.joinNames(behind)
	if need <= entry.MinLevel {
		return fleet.Errorf(fleet.Conflict, "this release cannot work with the fleet while voter %s runs a release before %s", names, entry.MinRelease).
			Because(fleet.FleetTooOld).
			WithHint("replace the binary on %s, and restart fleet there", names)
	}
	return fleet.Errorf(fleet.Conflict,
		"this requires feature level %d, which is not supported by the release on voter %s", need, names).
		WithHint("upgrade fleet on %s, then try again", names)
}

func (w *Writer) joinNames(hosts []fleet.NodeID) string {
	var names []string
	for _, id := range hosts {
		names = append(names, w.cfg.FSM.Store().NodeName(id))
	}
	slices.Sort(names)
	return strings.Join(names, ", ")
}

// RequireMinLevel returns nil if the fleet is at entry.MinLevel or above, raising it first if possible.
// It runs on the leader.
func (w *Writer) RequireMinLevel(ctx context.Context) error {
	if !w.cfg.FSM.Store().Fleet().Genesis {
		return fleet.Errorf(fleet.Unavailable, "the fleet is still being created")
	}
	return w.requireLevel(ctx, entry.MinLevel)
}

// awaitMinLevel waits for the leader to raise the fleet to entry.MinLevel, which it does as soon as it is
// elected. It fails at once if a voter prevents that.
func (w *Writer) awaitMinLevel(ctx context.Context) error {
	if w.cfg.FSM.Store().Features() >= entry.MinLevel {
		return nil
	}

	ctx, cancel := context.WithTimeout(ctx, w.scaled(leaderWait))
	defer cancel()
	levels, err := w.fetchFeatureLevels(ctx)
	if err != nil {
		return err
	}
	if err := w.checkNoneBehind(levels, entry.MinLevel); err != nil {
		// A client that follows an upgrade retries this kind, until the upgrade is rolled back.
		return fleet.Errorf(fleet.Unavailable, "%w", err).WithHint("%s", fleet.HintOf(err))
	}

	for w.cfg.FSM.Store().Features() < entry.MinLevel {
		if !sleep.For(ctx, leaderPoll) {
			return fleet.Errorf(fleet.Unavailable, "the leader has not yet raised the feature level to %d", entry.MinLevel)
		}
	}
	return nil
}

// fetchFeatureLevels returns the feature level supported by each host in trust.json or the Raft
// configuration, or levelUnknown for an unreachable host.
func (w *Writer) fetchFeatureLevels(ctx context.Context) (map[fleet.NodeID]uint32, error) {
	servers, err := w.cfg.Quorum.Servers()
	if err != nil {
		return nil, err
	}
	ids := idsOf(servers)
	if t := w.cfg.FSM.Store().Trust(); t != nil {
		ids = append(ids, t.VoterIDs()...)
	}
	slices.Sort(ids)
	ids = slices.Compact(ids)

	levels := map[fleet.NodeID]uint32{}
	for i, resp := range askOthers(ctx, w, ids, rpc.MethodApplied) {
		switch id := ids[i]; {
		case id == w.cfg.Self:
			levels[id] = w.cfg.Level()
		case resp == nil:
			levels[id] = levelUnknown
		default:
			levels[id] = max(resp.Level, entry.BaseLevel)
		}
	}
	return levels, nil
}

// RaiseFeatures runs on the leader until ctx is done, and raises the level whenever possible. It also
// brings older records up to that level.
func (w *Writer) RaiseFeatures(ctx context.Context) {
	for {
		if err := w.tryRaise(ctx); err != nil && ctx.Err() == nil {
			w.cfg.Logger.Debug("feature level not raised", "err", err)
		}
		if err := w.recordMissingKeys(ctx); err != nil && ctx.Err() == nil {
			w.cfg.Logger.Debug("the key of an eligible host is not recorded yet", "err", err)
		}
		if !sleep.For(ctx, raiseEvery) {
			return
		}
	}
}

// tryRaise raises the level if every quorum member responds, and supports a higher one.
func (w *Writer) tryRaise(ctx context.Context) error {
	committed := w.cfg.FSM.Store().Features()
	lowest := w.cfg.Level()
	if lowest <= committed {
		return nil
	}

	levels, err := w.fetchFeatureLevels(ctx)
	if err != nil {
		return err
	}
	for _, level := range levels {
		lowest = min(lowest, level)
	}
	if lowest <= committed {
		return nil
	}
	return w.raiseFeatureLevel(ctx, lowest)
}
