package patchgate

import (
	"cmp"
	"context"
	"fmt"
	"iter"
	"math"
	"slices"
	"strings"
	"time"

	"fleet/node/fleet"
	"fleet/node/spec/snapshot"
	"fleet/raftfsm/state"
)

// Which host starts next, within one command and across all of them.

// voting is the implicit cluster of the voters. No label can have this value.
const voting = "\x00"

// turn is the latest permission to start within a cluster. Two commands can be evaluated
// concurrently, before either has an invocation that shows the start.
type turn struct {
	target
	at time.Time
}

// turnKnown is the time after which the invocation reflects a turn, if the host used it.
const turnKnown = time.Minute

// has returns the turn's host while its invocation may not show the start yet, or "".
func (t turn) has(store state.View) fleet.NodeID {
	if row := t.row(store); time.Since(t.at) > turnKnown || row == nil || row.State.Final() {
		return ""
	}
	return t.node
}

// openTargets yields the unfinished targets of a command, and whether each has begun, in patch
// order: other hosts, then voters, then the leader. In any other order, the first host of a
// cluster could be a voter that waits for the hosts behind it.
func openTargets(store state.View, c *fleet.Command, voters []fleet.NodeID, leader fleet.NodeID) iter.Seq2[fleet.NodeID, bool] {
	return func(yield func(fleet.NodeID, bool) bool) {
		var followers, last []fleet.Invocation
		for row := range store.EachInvocation(c.ID) {
			switch id := c.Targets[row.Index]; {
			case row.State.Final():
			case id == leader:
				last = append(last, *row)
			case slices.Contains(voters, id):
				followers = append(followers, *row)
			case !yield(id, row.State.Holds()):
				return
			}
		}
		for _, row := range append(followers, last...) {
			if !yield(c.Targets[row.Index], row.State.Holds()) {
				return
			}
		}
	}
}

// A decision holds the state of all open installations and reboots, for deciding which targets of
// one command may start.
type decision struct {
	*survey
	voters []fleet.NodeID

	installing map[fleet.NodeID]fleet.CommandID
	busy       map[string]fleet.NodeID // the member of each cluster that has started
	first      map[string]fleet.NodeID // the first member of each cluster that needs no turn, and so may have started

	// Counts of this command's unfinished voters and other targets, except those that wait for a
	// broken cluster.
	openVoters, openOthers int
	free                   int
}

// Apart returns a function that reports whether a target must wait, or nil if none must. When
// the function returns false, it gives that host its turn.
func (g *Gate) Apart(ctx context.Context, c *fleet.Command) func(fleet.NodeID) bool {
	v := g.host.Store().View
	disrupts := g.disrupts(v, c)
	if !disrupts && !c.Turns {
		return nil
	}
	select {
	case g.wake <- struct{}{}:
	default:
	}
	d := g.decide(v, c)
	return func(id fleet.NodeID) (held bool) {
		blocker := ""
		if other := d.installing[id]; other != "" && other != c.ID {
			activity := "installing patches"
			if reboots(v.Command(other)) {
				activity = "rebooting this host"
			}
			held, blocker = true, fmt.Sprintf("command %s, which is %s", other, activity)
		} else if disrupts {
			held, blocker = d.holds(ctx, id)
		}
		g.setWait(target{c.ID, id}, blocker)
		return held
	}
}

func (g *Gate) decide(v state.View, c *fleet.Command) *decision {
	d := &decision{survey: g.survey(v, c), installing: map[fleet.NodeID]fleet.CommandID{}, busy: map[string]fleet.NodeID{}, first: map[string]fleet.NodeID{}}
	if trust := v.Trust(); trust != nil {
		d.voters = trust.VoterIDs()
	}
	d.free = freeSlots(c, d.voters)
	g.mu.Lock()
	defer g.mu.Unlock()
	for _, o := range v.OpenCommands() {
		if !g.disrupts(v, o) {
			continue
		}
		before := cmp.Or(cmp.Compare(o.Created, c.Created), cmp.Compare(o.ID, c.ID)) < 0
		for id, begun := range openTargets(v, o, d.voters, g.host.ID()) {
			switch {
			case o.ID != c.ID || !begun && g.blocked[target{o.ID, id}]:
			case slices.Contains(d.voters, id):
				d.openVoters++
			default:
				d.openOthers++
			}
			if begun {
				d.installing[id] = o.ID
			} else if o.Staged() {
				continue // it waits for its turn
			}
			for _, cluster := range d.clusters(id) {
				switch {
				case begun:
					d.busy[cluster] = id
				case (before || o.ID == c.ID || c.Staged()) && d.first[cluster] == "" && !g.blocked[target{o.ID, id}]:
					d.first[cluster] = id
				}
			}
		}
	}
	return d
}

func (d *decision) clusters(id fleet.NodeID) (all []string) {
	if cluster := clusterOf(d.v, id); cluster != "" {
		all = append(all, cluster)
	}
	if slices.Contains(d.voters, id) {
		all = append(all, voting)
	}
	return all
}

// holds reports whether a host must wait. blocker is the reason, or "" if the wait is part of
// the command's normal order. Voters go one at a time after all other hosts, and the leader
// last.
func (d *decision) holds(ctx context.Context, id fleet.NodeID) (held bool, blocker string) {
	for _, cluster := range d.clusters(id) {
		switch by := cmp.Or(d.busy[cluster], d.first[cluster]); {
		case by == "" || by == id:
		case d.installing[by] == "" || d.installing[by] == d.c.ID:
			return true, ""
		case reboots(d.v.Command(d.installing[by])):
			return true, fmt.Sprintf("%s: command %s is rebooting it", by, d.installing[by])
		default:
			return true, fmt.Sprintf("%s: command %s is patching it", by, d.installing[by])
		}
	}
	t, votes := target{d.c.ID, id}, slices.Contains(d.voters, id)
	if d.free <= 0 || votes && (d.openOthers > 0 || id == d.host.ID() && d.openVoters > 1) {
		return true, ""
	}

	blocker = d.judge(ctx, id).wait
	if !reboots(d.c) && d.ignoresSnapshot(ctx, id) {
		blocker = "an upgrade of its agent, which would ignore the label " + snapshot.HostLabel
	}
	blocked := blocker != ""
	if !blocked && votes {
		if absent := d.host.AbsentVoter(ctx); absent != "" {
			blocker = fmt.Sprintf("%s: that voter is down", absent)
		}
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if delete(d.blocked, t); blocked {
		d.blocked[t] = true
	}
	if blocker != "" || slices.ContainsFunc(d.clusters(id), func(cluster string) bool { return cmp.Or(d.given[cluster].has(d.v), id) != id }) {
		return true, blocker
	}
	for _, cluster := range d.clusters(id) {
		d.given[cluster] = turn{t, time.Now()}
	}
	d.started[id] = time.Now()
	d.free--
	return false, ""
}

// freeSlots is how many more hosts may start. Voters go last and alone, so a percentage does
// not count them: 50% of two web servers and three voters is one web server.
func freeSlots(c *fleet.Command, voters []fleet.NodeID) int {
	if !c.Staged() || !strings.HasSuffix(c.MaxConcurrency, "%") {
		return math.MaxInt
	}
	others := fleet.Command{MaxConcurrency: c.MaxConcurrency}
	others.Targets = slices.DeleteFunc(slices.Clone(c.Targets), func(id fleet.NodeID) bool { return slices.Contains(voters, id) })
	if len(others.Targets) == len(c.Targets) {
		return math.MaxInt // the dispatcher applies the same limit
	}
	limit, _ := others.Limits()
	return limit - c.Held()
}
