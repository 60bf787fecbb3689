package statewriter

import (
	"context"
	"encoding/json"
	"slices"
	"strings"
	"sync"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/sleep"
	"fleet/node/peer/rpc"
	"fleet/node/spec/definition"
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

// requireLevelIf is like requireLevel, but only if needs reports that the request uses the level.
// It skips that parsing once the level is in effect.
func (w *Writer) requireLevelIf(ctx context.Context, level uint32, needs func(body []byte) bool, body []byte) error {
	if w.cfg.FSM.Store().Features() >= level || !needs(body) {
		return nil
	}
	return w.requireLevel(ctx, level)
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

	var unreachable []string
	lowest := w.cfg.Level()
	for id, level := range levels {
		if level == levelUnknown {
			unreachable = append(unreachable, w.cfg.FSM.Store().NodeName(id))
		}
		lowest = min(lowest, level)
	}
	if len(unreachable) > 0 {
		slices.Sort(unreachable)
		names := strings.Join(unreachable, ", ")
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

// checkNoneBehind names the voters that report a level below need.
func (w *Writer) checkNoneBehind(levels map[fleet.NodeID]uint32, need uint32) error {
	var behind []string
	for id, level := range levels {
		if level != levelUnknown && level < need {
			behind = append(behind, w.cfg.FSM.Store().NodeName(id))
		}
	}
	if len(behind) == 0 {
		return nil
	}

	slices.Sort(behind)
	names := strings.Join(behind, ", ")
	return fleet.Errorf(fleet.Conflict,
		"this requires feature level %d, which is not supported by the release on voter %s", need, names).
		WithHint("upgrade fleet on %s, then try again", names)
}

// checkForwardable checks a request before it is forwarded to the leader. It rejects one that needs
// entry.Level5 while a voter's release is too old for that. That voter may be the leader, which
// would misread the request and report a bad signature.
func (w *Writer) checkForwardable(ctx context.Context, operation string, body []byte) error {
	if w.cfg.FSM.Store().Features() >= entry.Level5 || !needsRoleLevel(operation, body) {
		return nil
	}
	levels, err := w.fetchFeatureLevels(ctx)
	if err != nil {
		return err
	}
	return w.checkNoneBehind(levels, entry.Level5)
}

func needsRoleLevel(operation string, body []byte) bool {
	switch operation {
	case entry.KindSignal.Operation(), entry.KindCreateLease.Operation(), entry.KindRevokeLease.Operation():
		return true
	}
	t, err := definition.ByOperation(operation)
	if err != nil {
		return entry.NamesRoleFields(body) // not a definition
	}

	var sent fleet.SignedDefine
	if json.Unmarshal(body, &sent) != nil {
		return false // the leader reports it
	}
	req, err := entry.ParseDefine(sent.Request)
	if err != nil {
		return false
	}
	return t.Level > 0 || req.NamesRoleFields()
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
