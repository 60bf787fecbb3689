package runcmd

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"fleet/node/command/journal"
	"fleet/node/fleet"
	"fleet/node/trust/ticket"
)

// This file says whose command is next on a busy host. MaxParallel run at once,
// and beyond them one of each operator who has none running: so nobody's long
// commands keep another's out. Of those that wait, the next is of whoever has the
// fewest running. An agent that was started anew does not know who sent what.
//
// What serves somebody who is connected takes no place: shells that are left open
// must keep no command out, nor another shell.

// maxAttended is how many commands serve somebody at once.
const maxAttended = 64

// queued is what is known of a command that may wait for a place.
type queued struct {
	operator fleet.OperatorName // empty: not known
	by       int64              // stamp until when it may begin; 0: no more
	runs     bool               // since before this agent: it needs no place
	attended bool               // it serves somebody who is connected
	claim    claim
	waiting  string // see Pending
}

// queuedOf is it for an entry of the journal; one that cannot be read is left to
// a worker, which says so.
func queuedOf(e *journal.Entry) queued {
	if e.Starts > 0 {
		return queued{runs: true}
	}
	if t, err := ticket.ParseUnverified(e.Ticket); err == nil {
		return queued{by: t.NotAfter}
	}
	return queued{}
}

// nextLocked is the place in the queue of the command that may begin now; -1 for none.
func (r *Runner) nextLocked() int {
	attended := r.attendedLocked()
	running := map[fleet.OperatorName]int{}
	for k := range r.running {
		if q := r.known[k]; !q.attended {
			running[q.operator]++
		}
	}
	next, owned := -1, r.ownerLocked() != ""
	for i, k := range r.queue {
		q := r.known[k]
		if r.sole != nil && (r.shut || !q.attended) || owned && q.claim != claimNone && !q.runs {
			continue
		}
		if q.runs || q.attended && attended < maxAttended {
			return i
		}
		who := q.operator
		if q.attended || len(r.running)-attended >= r.cfg.MaxParallel && (who == "" || running[who] > 0) {
			continue
		}
		if next < 0 || running[who] < running[r.known[r.queue[next]].operator] {
			next = i
		}
	}
	return next
}

// attendedLocked is how many of the commands that run serve somebody.
func (r *Runner) attendedLocked() (n int) {
	for k := range r.running {
		if r.known[k].attended {
			n++
		}
	}
	return n
}

// hasLocked reports whether an operator has a command here that is not over.
func (r *Runner) hasLocked(who fleet.OperatorName) bool {
	for _, q := range r.known {
		if q.operator == who {
			return true
		}
	}
	return false
}

// busyLocked says, for a person, who has the places.
func (r *Runner) busyLocked() string {
	if owner := r.ownerLocked(); owner != "" {
		return fmt.Sprintf("command %s is installing patches on this host", owner)
	}
	running := map[string]int{}
	for k := range r.running {
		running[cmp.Or(string(r.known[k].operator), "others")]++
	}
	var all []string
	for _, who := range slices.SortedFunc(maps.Keys(running), func(a, b string) int {
		return cmp.Or(running[b]-running[a], strings.Compare(a, b))
	}) {
		all = append(all, fmt.Sprintf("%d of %s", running[who], who))
	}
	return fleet.ReasonBusy + ": " + strings.Join(all, ", ")
}

// lateLocked are the commands that wait for a place and may not begin any more
// at now, and when the first of the others may not.
func (r *Runner) lateLocked(now int64) (late map[journal.Key]int64, next int64) {
	late = map[journal.Key]int64{}
	for _, k := range r.queue {
		by := r.known[k].by
		if t := r.turns[k]; t != nil {
			by = min(by, t.by)
		}
		switch {
		case by == 0:
		case now > by:
			late[k] = by
		case next == 0 || by < next:
			next = by
		}
	}
	return late, next
}

// giveUpPlace ends a command that got no place in time.
func (r *Runner) giveUpPlace(ctx context.Context, k journal.Key, reason string) {
	r.mu.Lock()
	why := r.busyLocked()
	r.mu.Unlock()
	r.giveUpTurn(ctx, k, reason+"; "+why)
}
