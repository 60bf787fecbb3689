package statewriter

// This file asks the other members of the quorum for their status. A request that waits for a leader
// uses that status to fail early if no leader can be elected, and to name the unreachable voters.

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"time"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/peer/rpc"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/quorum"
)

// QuorumView is this host's view of the quorum.
type QuorumView struct {
	Leader  fleet.NodeID // empty when there is none
	Servers []ServerView // sorted by ID
	Trust   *identity.Trust
}

// ServerView is one voter or eligible host.
type ServerView struct {
	ID        fleet.NodeID
	Voter     bool
	Reachable bool
	Applied   uint64    // last log index that it has applied
	Expires   time.Time // expiry of its quorum certificate; zero if unknown
	Level     uint32    // highest feature level it supports; 0 if unreachable

	IPv4Address string // see Config.IPv4Address
}

// Quorum fetches the status of every quorum member.
func (w *Writer) Quorum(ctx context.Context) (QuorumView, error) {
	servers, err := w.cfg.Quorum.Servers()
	if err != nil {
		return QuorumView{}, err
	}

	view := QuorumView{
		Leader:  w.cfg.Quorum.Leader(),
		Trust:   w.cfg.FSM.Store().Trust(),
		Servers: make([]ServerView, len(servers)),
	}
	for i, s := range servers {
		view.Servers[i] = ServerView{ID: s.ID, Voter: s.Voter, IPv4Address: w.cfg.IPv4Address(s.ID)}
		if s.ID == w.cfg.Self {
			self := &view.Servers[i]
			self.Reachable = true
			self.Applied = w.cfg.FSM.Applied()
			self.Level = w.cfg.Level()
			self.Expires = w.cfg.Expires()
		}
	}

	for i, resp := range askOthers(ctx, w, idsOf(servers), rpc.MethodApplied) {
		if resp == nil {
			continue
		}
		s := &view.Servers[i]
		s.Reachable = true
		s.Applied = resp.Index
		s.Level = max(resp.Level, entry.BaseLevel)
		if resp.Expires > 0 {
			s.Expires = time.Unix(0, resp.Expires)
		}
	}

	slices.SortFunc(view.Servers, func(a, b ServerView) int { return cmp.Compare(a.ID, b.ID) })
	return view, nil
}

// askOthers calls a method on the given quorum hosts concurrently and waits at
// most askTimeout. The responses are in the order of ids; they are nil for this
// host and for calls that failed.
func askOthers[Resp any](ctx context.Context, c *Writer, ids []fleet.NodeID, method rpc.Op[rpc.Empty, Resp]) []*Resp {
	ctx, cancel := context.WithTimeout(ctx, c.scaled(askTimeout))
	defer cancel()

	responses := make([]*Resp, len(ids))
	var wg sync.WaitGroup
	for i, id := range ids {
		if id == c.cfg.Self {
			continue
		}
		wg.Go(func() {
			if resp, err := method.Call(ctx, c.cfg.RPC, rpc.QuorumHost(id), &rpc.Empty{}); err == nil {
				responses[i] = resp
			}
		})
	}
	wg.Wait()
	return responses
}

func idsOf(servers []quorum.Server) []fleet.NodeID {
	ids := make([]fleet.NodeID, len(servers))
	for i, s := range servers {
		ids[i] = s.ID
	}
	return ids
}

// Eligible lists the hosts that hold a quorum certificate but do not vote. It omits those that
// trust.json already lists as voters, because Reconcile is about to promote them.
func (w *Writer) Eligible(context.Context) ([]fleet.NodeID, error) {
	servers, err := w.cfg.Quorum.Servers()
	if err != nil {
		return nil, err
	}

	var ids []fleet.NodeID
	trust := w.cfg.FSM.Store().Trust()
	for _, s := range servers {
		if !s.Voter && !trust.HasVoter(s.ID) {
			ids = append(ids, s.ID)
		}
	}
	return ids, nil
}

// cancelOnQuorumLoss returns a context that is canceled if too few voters are reachable to
// elect a leader. Its cause names the unreachable voters.
func (w *Writer) cancelOnQuorumLoss(ctx context.Context) (context.Context, func()) {
	ctx, abort := context.WithCancelCause(ctx)
	timer := time.AfterFunc(quorumProbeDelay, func() {
		probeCtx, cancel := context.WithTimeout(ctx, w.scaled(quorumProbeTimeout))
		defer cancel()
		view, err := w.Quorum(probeCtx)
		if err != nil || ctx.Err() != nil {
			return
		}
		voters, reachable, unreachable := w.countVoters(view)
		majority := voters/2 + 1
		if reachable < majority {
			abort(errNoMajority(voters, reachable, unreachable))
		}
	})

	return ctx, func() {
		timer.Stop()
		abort(nil)
	}
}

// noQuorumError returns an error that names the unreachable voters, so that the operator knows what
// to fix. ctx is the expired context of the wait for a leader.
func (w *Writer) noQuorumError(ctx context.Context, cause error) error {
	if known, ok := errors.AsType[*fleet.Error](context.Cause(ctx)); ok && known.Kind == fleet.NoQuorum {
		return known
	}

	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), w.scaled(askTimeout))
	defer cancel()
	view, err := w.Quorum(ctx)
	if err != nil {
		return fleet.Errorf(fleet.NoQuorum, "no quorum: %w", errors.Join(cause, err))
	}

	voters, reachable, unreachable := w.countVoters(view)
	if len(unreachable) == 0 {
		return fleet.Errorf(fleet.NoQuorum, "the voters have not elected a leader: %w", cause).
			WithHint("try again in a moment; if this recurs, the voters may be too far apart or too busy: raise their raft-multiplier")
	}
	return errNoMajority(voters, reachable, unreachable)
}

// countVoters counts all and reachable voters, and names the unreachable ones.
func (w *Writer) countVoters(view QuorumView) (voters, reachable int, unreachable []string) {
	store := w.cfg.FSM.Store()
	for _, s := range view.Servers {
		if !s.Voter {
			continue
		}
		voters++
		if s.Reachable {
			reachable++
			continue
		}
		unreachable = append(unreachable, store.NodeName(s.ID))
	}
	slices.Sort(unreachable)
	return voters, reachable, unreachable
}

func errNoMajority(voters, reachable int, unreachable []string) error {
	names := strings.Join(unreachable, ", ")
	return fleet.Errorf(fleet.NoQuorum, "no quorum: %d of %d voters are reachable from here; no response from %s",
		reachable, voters, names).
		WithHint("commands and changes require %d running voters that can reach each other: start fleet on %s; "+
			"if it is running, check for a full disk; if they are lost or damaged, see fleet quorum recover --help", voters/2+1, names)
}
