package dispatch

// This file notices that a target has gone offline, or has come back, while a command waits for it.
//
// Heartbeats are too rare for that: a host counts as offline only after 45 seconds or more. But the
// leader is calling these hosts anyway, and a machine that is up acknowledges packets even if its agent
// is busy or its link is slow. So a host is gone once its orders have had no answer for giveUpAfter,
// and its connection has had no acknowledgement either. An idle fleet sends nothing for this.
//
// The leader gives up on such a host only if the command asks for that; see fleet.OnOffline.

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"fleet/node/fleet"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

const (
	// giveUpAfter outlasts a restart of the agent. On a link with a round trip of 600 ms, TCP sends a
	// packet five times within it.
	giveUpAfter = 15 * time.Second

	// probeInterval is the time between queries to a running target that the leader may give up on.
	probeInterval = 5 * time.Second

	// A host that does not answer has its connection checked at every linkCheck, for up to linkCheckTime.
	// After that, it is unlikely that a person is waiting, and the ordinary retries suffice.
	linkCheck     = time.Second
	linkCheckTime = 10 * time.Minute
)

// linkIsDead reports whether a host has no connection to this voter, or only a silent one.
func (d *Dispatcher) linkIsDead(node fleet.NodeID) bool {
	if d.cfg.Silence == nil {
		return false
	}
	silence, connected := d.cfg.Silence(node)
	return !connected || silence >= giveUpAfter
}

// trackAnswers records since when a host has not answered.
func (h *host) trackAnswers(o outcome, now time.Time) {
	switch {
	case o.err == nil:
		h.answeredAt, h.unansweredSince = now, time.Time{}
	case o.wasSentDirectly() && o.kind == h.kind && h.unansweredSince.IsZero():
		h.unansweredSince = h.sentAt
	}
}

// watchUnanswered handles a target whose orders have had no answer. It makes the next order due if the
// host has connected again, and notes in todo if the leader must give up on it.
func (l *deliveryLoop) watchUnanswered(todo *agenda, c *fleet.Command, row *fleet.Invocation, now time.Time) {
	h, node := l.hosts[row.Index], c.Targets[row.Index]
	if h == nil || h.unansweredSince.IsZero() || row.State.Final() {
		return
	}

	waited := now.Sub(h.unansweredSince)
	if waited < linkCheckTime {
		todo.wakeBy(now.Add(linkCheck))
	}

	connected := l.d.onlineSince(node, now.UnixNano())
	if connected && !l.d.onlineSince(node, h.sentAt.UnixNano()) {
		h.next = time.Time{}
	}

	if waited >= giveUpAfter && c.MayGiveUp(row, now.Add(-Skew).UnixNano()) && l.d.linkIsDead(node) {
		todo.offline = append(todo.offline, row.Index)
	}
}

// mustAnswerFirst reports whether a staged target seems to have gone offline since it accepted the
// command. If it were released, it would keep a concurrency slot, and the leader could not give up on it.
func (l *deliveryLoop) mustAnswerFirst(c *fleet.Command, index uint32, now time.Time) bool {
	if c.OnOffline == fleet.WaitForOffline {
		return false
	}
	if h := l.hosts[index]; h != nil && now.Sub(h.answeredAt) < probeInterval {
		return false
	}
	return l.d.linkIsDead(c.Targets[index])
}

// probeSuspects queries the staged targets whose release waits for an answer.
func (l *deliveryLoop) probeSuspects(todo *agenda, store *state.Store, c *fleet.Command, now time.Time) {
	for _, index := range l.suspects {
		row := store.Invocation(c.ID, index)
		if row == nil || row.State != fleet.Staged {
			continue
		}

		h := l.host(index)
		if h.kind != orderQuery {
			h.setOrder(orderQuery, now)
		}
		l.watchUnanswered(todo, c, row, now)
		if !h.busy && now.Sub(h.sentAt) >= linkCheck {
			todo.due[orderQuery] = append(todo.due[orderQuery], index)
		}
	}
}

// proposeGivingUp ends the rows of targets that have gone offline.
func (l *deliveryLoop) proposeGivingUp(ctx context.Context, c *fleet.Command, offline []uint32, now time.Time) error {
	slices.Sort(offline)
	a, err := l.d.cfg.Propose(ctx, &entry.Expire{Stamp: now.UnixNano(), Command: c.ID, Attempt: c.Attempt, Offline: offline})
	if err := cmp.Or(err, a.Err); err != nil {
		return fmt.Errorf("give up on offline hosts: %w", err)
	}
	l.d.cfg.Logger.Info("gave up on offline hosts", "command", c.ID, "hosts", len(offline))
	return nil
}
