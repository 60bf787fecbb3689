package control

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

// A voter stops at an entry that it cannot read. So the leader proposes entries
// of newer kinds only from the feature level on that every host of the quorum
// has said it knows, on its own connection; what gossip says counts for
// nothing. The level is decided by the log and never falls.

const (
	// raiseEvery is how often a leader asks whether the level may rise.
	raiseEvery = 15 * time.Second

	// raiseAgain is for how long an answer that it may not counts.
	raiseAgain = 2 * time.Second
)

// raising is what the last try to raise the level said.
type raising struct {
	turn chan struct{} // holds a token while somebody tries

	mu  sync.Mutex // guards what follows
	at  time.Time
	err error
}

// requireLevel is nil when a feature level is in force. It raises the level if it can.
func (c *Control) requireLevel(ctx context.Context, need uint32) error {
	if need <= c.cfg.FSM.Store().Features() {
		return nil
	}
	select {
	case c.raising.turn <- struct{}{}:
		defer func() { <-c.raising.turn }()
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	if need <= c.cfg.FSM.Store().Features() {
		return nil
	}
	c.raising.mu.Lock()
	at, err := c.raising.at, c.raising.err
	c.raising.mu.Unlock()
	if err != nil && c.cfg.Now().Sub(at).Abs() < raiseAgain {
		return err
	}
	err = c.raise(ctx, need)
	c.raising.mu.Lock()
	c.raising.at, c.raising.err = c.cfg.Now(), err
	c.raising.mu.Unlock()
	return err
}

// raise raises the level to what all know, which must be need at least.
func (c *Control) raise(ctx context.Context, need uint32) error {
	levels, err := c.levels(ctx)
	if err != nil {
		return err
	}
	if err := c.checkNoneBehind(levels, need); err != nil {
		return err
	}
	var silent []string
	lowest := c.cfg.Level()
	for id, level := range levels {
		if level == 0 {
			silent = append(silent, c.cfg.FSM.Store().NodeName(id))
		}
		lowest = min(lowest, level)
	}
	slices.Sort(silent)
	switch {
	case len(silent) > 0:
		return fleet.Errorf(fleet.Conflict, "this requires feature level %d, which cannot be confirmed: no response from voter %s",
			need, strings.Join(silent, ", ")).WithHint("start fleet on %s, then try again", strings.Join(silent, ", "))
	case lowest < need:
		return fleet.Errorf(fleet.Conflict, "this requires feature level %d, but this host supports level %d", need, lowest)
	}
	a, err := c.Propose(ctx, &entry.Features{Stamp: c.cfg.Now().UnixNano(), Level: lowest})
	if err != nil {
		return err
	}
	if a.Err == nil {
		c.cfg.Logger.Info("feature level raised", "level", lowest)
	}
	if c.cfg.FSM.Store().Features() < need {
		return a.Err
	}
	return nil // by this entry, or by another that came first
}

// checkNoneBehind names the voters that report a level below need.
func (c *Control) checkNoneBehind(levels map[fleet.NodeID]uint32, need uint32) error {
	var behind []string
	for id, level := range levels {
		if level != 0 && level < need {
			behind = append(behind, c.cfg.FSM.Store().NodeName(id))
		}
	}
	if len(behind) == 0 {
		return nil
	}
	slices.Sort(behind)
	names := strings.Join(behind, ", ")
	return fleet.Errorf(fleet.Conflict, "this requires feature level %d, which is not supported by the release on voter %s", need, names).
		WithHint("upgrade fleet on %s, then try again", names)
}

// checkForwardable rejects a request for entry.RoleLevel while a voter is behind. That
// voter may be the leader, which would misread the request and report a bad signature.
func (c *Control) checkForwardable(ctx context.Context, operation string, body []byte) error {
	if c.cfg.FSM.Store().Features() >= entry.RoleLevel || !needsRoleLevel(operation, body) {
		return nil
	}
	levels, err := c.levels(ctx)
	if err != nil {
		return err
	}
	return c.checkNoneBehind(levels, entry.RoleLevel)
}

func needsRoleLevel(operation string, body []byte) bool {
	t, err := definition.ByOperation(operation)
	if err != nil {
		return operation == entry.KindSignal.Operation() || operation == entry.KindCreateLease.Operation() || operation == entry.KindRevokeLease.Operation() || entry.NeedsRoleLevel(body)
	}
	var sent fleet.SignedDefine
	if json.Unmarshal(body, &sent) != nil {
		return false // the leader reports it
	}
	req, err := entry.ParseDefine(sent.Request)
	return err == nil && (t.Level > 0 || req.NeedsRoleLevel())
}

// levels asks every host of the quorum, by trust.json and by Raft, which feature
// level it knows; 0 where it does not answer.
func (c *Control) levels(ctx context.Context) (map[fleet.NodeID]uint32, error) {
	servers, err := c.cfg.Quorum.Servers()
	if err != nil {
		return nil, err
	}
	ids := idsOf(servers)
	if t := c.cfg.FSM.Store().Trust(); t != nil {
		ids = append(ids, t.VoterIDs()...)
	}
	slices.Sort(ids)
	ids = slices.Compact(ids)
	levels := map[fleet.NodeID]uint32{}
	for i, resp := range askOthers(ctx, c, ids, rpc.MethodApplied) {
		switch id := ids[i]; {
		case id == c.cfg.Self:
			levels[id] = c.cfg.Level()
		case resp == nil:
			levels[id] = 0
		default:
			levels[id] = max(resp.Level, entry.BaseLevel)
		}
	}
	return levels, nil
}

// RaiseFeatures raises the level whenever it may rise, on a leader, until ctx is
// done.
func (c *Control) RaiseFeatures(ctx context.Context) {
	for {
		if err := c.mayRaise(ctx); err != nil && ctx.Err() == nil {
			c.cfg.Logger.Debug("feature level not raised", "err", err)
		}
		if !sleep.For(ctx, raiseEvery) {
			return
		}
	}
}

func (c *Control) mayRaise(ctx context.Context) error {
	decided, lowest := c.cfg.FSM.Store().Features(), c.cfg.Level()
	if lowest <= decided {
		return nil
	}
	levels, err := c.levels(ctx)
	if err != nil {
		return err
	}
	for _, level := range levels {
		lowest = min(lowest, level)
	}
	if lowest <= decided {
		return nil
	}
	return c.raise(ctx, lowest)
}
