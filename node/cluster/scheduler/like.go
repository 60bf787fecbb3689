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

// A patch task with the parameter Like installs the package versions that some reference hosts
// already have, as in "patch production like staging".
//
// To start a task, the leader computes a record of what will run. The other voters compute it again,
// and sign it only if they get the same result. Each voter reads the reference hosts' versions from its
// own inventory, with one of three outcomes:
//
//   - The versions are known, and the task starts.
//   - The error wraps engine.ErrPostponed, and the task is tried again later.
//   - Any other error fails the task.
//
// Only the leader decides to fail a task, and it sends its reason to the other voters.

// Versions returns the package versions on the given reference hosts, as the value of a patch
// task's Like parameter.
type Versions func(ctx context.Context, hosts []*fleet.Node) ([]string, error)

// likeFunc is the type of engine.Input.Like.
type likeFunc = func(task string, hosts []*fleet.Node) ([]string, error)

// leaderLike returns engine.Input.Like for the leader, when it proposes a record. delay describes
// what has held up this job so far. The returned function adds the tasks that it fails to req.Unlike.
func (s *Scheduler) leaderLike(ctx context.Context, v state.View, req *rpc.DeriveRequest, view *hostView, delay obstacle) likeFunc {
	return func(task string, hosts []*fleet.Node) ([]string, error) {
		// The inventory lags behind an installation, so it could still have the old versions.
		if engine.BeingPatched(v, hosts) || justPatched(v, hosts, req.Stamp) {
			return nil, fmt.Errorf("%w: they are being patched", engine.ErrPostponed)
		}
		entries, err := s.Versions(ctx, hosts)
		if err == nil {
			return entries, nil
		}

		// A Conflict means that the reference hosts are unusable. But after an outage, all hosts look
		// offline at first, so it counts only once they have had time to report.
		hostsUnusable := fleet.KindOf(err) == fleet.Conflict && view.settled()
		giveUp := hostsUnusable || delay.outlastsPatience()
		if !giveUp {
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
	for _, c := range v.AllCommands() {
		endedRecently := c.Ended > stamp-int64(engine.ReportDelay)
		if !endedRecently || !engine.IsPatchInstall(v, c) {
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
		// If the leader has failed this task, fail it with the same text.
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
