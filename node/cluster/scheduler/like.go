package scheduler

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"fleet/node/command/engine"
	"fleet/node/fleet"
	"fleet/node/peer/rpc"
	"fleet/raftfsm/state"
)

// A patch task with Like installs the package versions that some reference hosts already have.
// Each voter reads the versions of a task's reference hosts from its own inventory. The leader
// alone decides when to wait for them, and when to give up.

// Versions returns the package versions on the given reference hosts, as the value of a patch
// task's Like parameter.
type Versions func(ctx context.Context, hosts []*fleet.Node) ([]string, error)

// likeFunc is the type of engine.Input.Like.
type likeFunc = func(task string, hosts []*fleet.Node) ([]string, error)

// leaderLike returns engine.Input.Like for the leader, when it proposes a record.
func (s *Scheduler) leaderLike(ctx context.Context, v state.View, req *rpc.DeriveRequest, view *hostView, o obstacle) likeFunc {
	return func(task string, hosts []*fleet.Node) ([]string, error) {
		if engine.BeingPatched(v, hosts) || justPatched(v, hosts, req.Stamp) {
			return nil, fmt.Errorf("%w: they are being patched", engine.ErrPostponed)
		}
		entries, err := s.Versions(ctx, hosts)
		if err == nil {
			return entries, nil
		}

		// A conflict is final only once the hosts have had time to report.
		final := fleet.KindOf(err) == fleet.Conflict && view.settled()
		if !final && !o.outlastsPatience() {
			return nil, fmt.Errorf("%w: %w", engine.ErrPostponed, err)
		}

		// Give up. The other voters need the same text to derive the same record, so it goes in the
		// request as "TASK TEXT", for voterLike.
		text := fmt.Sprintf("%.200s", err)
		req.Unlike = append(req.Unlike, task+" "+text)
		return nil, errors.New(text)
	}
}

// justPatched reports whether an installation on any of the hosts ended within engine.ReportDelay.
func justPatched(v state.View, hosts []*fleet.Node, stamp int64) bool {
	for _, c := range v.Commands(0, "") {
		if c.Ended <= stamp-int64(engine.ReportDelay) || !engine.IsPatchInstall(v, c) {
			continue
		}
		for _, n := range hosts {
			if _, targeted := state.TargetIndex(c, n.ID); targeted {
				return true
			}
		}
	}
	return false
}

// voterLike returns engine.Input.Like for a voter, when it co-signs a record.
func (s *Scheduler) voterLike(ctx context.Context, req *rpc.DeriveRequest) likeFunc {
	return func(task string, hosts []*fleet.Node) ([]string, error) {
		for _, entry := range req.Unlike {
			if text, ok := strings.CutPrefix(entry, task+" "); ok {
				return nil, errors.New(text)
			}
		}

		entries, err := s.Versions(ctx, hosts)
		if err != nil {
			err = fmt.Errorf("%w: %w", engine.ErrPostponed, err)
		}
		return entries, err
	}
}
