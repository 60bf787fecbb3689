package downtime

import (
	"context"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"fleet/node/fleet"
	"fleet/raftfsm/state"
)

// This file decides which host may start to install patches or to reboot.
//
// Hosts with the same cluster label go one at a time, even if they are targets of different
// commands. The permission to go is a turn. The voters form a cluster too, and go after a
// command's other targets. The leader, on which this code runs, goes last.
//
// The targets of a staged command wait until the leader releases them, and their invocations
// record that. The targets of any other command start as soon as they receive it.
//
// A cluster is broken if a member is unfit for service. Its other members may then wait for a long
// time, so they are marked in Gate.blocked, and the hosts behind them go ahead.

// votersCluster is the implicit cluster of the voters. No label can have this value.
const votersCluster = "\x00"

// turn is the latest permission to start within a cluster. Two commands can be evaluated
// concurrently, before either has an invocation that shows the start.
type turn struct {
	target
	at time.Time
}

// turnRecordedAfter is the time after which the invocation reflects a turn, if the host used it.
const turnRecordedAfter = time.Minute

// holder returns the turn's host while its invocation may not show the start yet, or "".
func (t turn) holder(store state.View) fleet.NodeID {
	if time.Since(t.at) > turnRecordedAfter {
		return ""
	}
	if row := t.row(store); row == nil || row.State.Final() {
		return ""
	}
	return t.node
}

// A decision determines which targets of one command may start, given all open installations and reboots.
type decision struct {
	*survey // provides the Gate, the state v, and the command c

	voters     []fleet.NodeID
	disruptive []*fleet.Command    // the open installations and reboots, oldest first
	occupants  map[string]occupant // by cluster; filled on demand

	justBlocked map[target]bool // the entries that this decision has added to Gate.blocked

	free int // see freeSlots

	drainTurnsSeen int // Gate.drainTurns before any member was asked
}

// Apart returns a function that reports whether a target must wait, or nil if none must. When
// the function returns false, it gives that host its turn.
//
// Only a command that disrupts its hosts, by patching or rebooting them or as a window's task, needs turns in their
// clusters. Any other command with Turns set just waits while its own host is being disrupted.
func (g *Gate) Apart(ctx context.Context, c *fleet.Command) func(fleet.NodeID) bool {
	v := g.host.Store().View
	disrupts := g.disrupts(v, c)
	if !disrupts && !c.Turns {
		return nil
	}

	g.wakeMonitor()

	d := g.newDecision(v, c)
	return func(id fleet.NodeID) bool {
		blocker := d.otherCommandOn(id)
		held := blocker != ""
		if !held && disrupts {
			held, blocker = d.requestTurn(ctx, id)
		}
		g.setWait(target{c.ID, id}, blocker)
		return held
	}
}

// otherCommandOn describes another command that is patching or rebooting a host, or returns "".
func (d *decision) otherCommandOn(id fleet.NodeID) string {
	other := d.runningOn(id)
	if other == noCommand || other == d.c.ID {
		return ""
	}

	activity := "installing patches"
	switch c := d.v.Command(other); {
	case isRebootCommand(c):
		activity = "rebooting this host"
	case d.isScriptInTurn(d.v, c) && c.Execution == d.c.Execution:
		return "" // the window runs these tasks together
	case d.isScriptInTurn(d.v, c):
		activity = "running a window's task"
	}
	return fmt.Sprintf("command %s, which is %s", other, activity)
}

func (g *Gate) newDecision(v state.View, c *fleet.Command) *decision {
	d := &decision{survey: g.survey(v, c), occupants: map[string]occupant{}, justBlocked: map[target]bool{}}
	if trust := v.Trust(); trust != nil && !g.isScriptInTurn(v, c) { // a script does not affect the quorum
		d.voters = trust.VoterIDs()
	}
	d.free = freeSlots(c, d.voters)

	g.mu.Lock()
	defer g.mu.Unlock()
	d.drainTurnsSeen = g.drainTurns
	for _, open := range v.OpenCommands() {
		if g.disrupts(v, open) {
			d.disruptive = append(d.disruptive, open)
		}
	}
	return d
}

// clusters returns the clusters in which a host needs a turn.
func (d *decision) clusters(id fleet.NodeID) (all []string) {
	if cluster := clusterOf(d.v, id); cluster != "" {
		all = append(all, cluster)
	}
	if slices.Contains(d.voters, id) {
		all = append(all, votersCluster)
	}
	return all
}

// requestTurn gives a host its turn, or reports that it is held back. blocker is the reason, or ""
// if the wait is part of the command's normal order.
func (d *decision) requestTurn(ctx context.Context, id fleet.NodeID) (held bool, blocker string) {
	if held, blocker := d.isBlockedByMember(id, d.clusters(id)); held {
		return true, blocker
	}
	if d.free <= 0 {
		return true, "" // the command has reached its concurrency limit
	}

	isVoter := slices.Contains(d.voters, id)
	if isVoter && d.awaitsNonVoters() {
		return true, "" // voters go after all other hosts
	}
	if isVoter && id == d.host.ID() && d.awaitsFollowers() {
		return true, "" // the leader goes after all other voters
	}

	// These checks query other hosts, so they come last, and run without the lock.
	blocker, mayBeOvertaken := d.queryBlocker(ctx, id, isVoter)

	d.mu.Lock()
	defer d.mu.Unlock()
	t := target{d.c.ID, id}
	d.setBlockedLocked(t, mayBeOvertaken)
	if blocker != "" {
		return true, blocker
	}

	given := d.giveTurn(t)
	return !given, ""
}

// queryBlocker checks the cluster of a host and the voters for a reason why the host
// must wait, and returns it or "". Other hosts may overtake it, unless it waits for a voter.
func (d *decision) queryBlocker(ctx context.Context, id fleet.NodeID, isVoter bool) (blocker string, mayBeOvertaken bool) {
	if memberProblem := d.judge(ctx, id).wait; memberProblem != "" {
		return memberProblem, true
	}

	if isVoter {
		if absent := d.host.AbsentVoter(ctx); absent != "" {
			return fmt.Sprintf("%s: that voter is down", absent), false
		}
	}
	return "", false
}

// setBlockedLocked records whether the hosts behind a target may go ahead of it.
func (d *decision) setBlockedLocked(t target, blocked bool) {
	if !blocked {
		delete(d.blocked, t)
		return
	}
	if !d.blocked[t] {
		d.blocked[t] = true
		d.justBlocked[t] = true
	}
}

// isBlockedByMember reports whether another member of one of these clusters has started, or may
// have. Its results are those of requestTurn.
func (d *decision) isBlockedByMember(id fleet.NodeID, clusters []string) (held bool, blocker string) {
	for _, cluster := range clusters {
		ahead := d.occupantOf(cluster)
		member, command := ahead.node, ahead.command
		if member == "" || member == id {
			continue
		}
		if command == d.c.ID {
			return true, "" // the command's normal order
		}

		row := ahead.row(d.v)
		switch {
		case row != nil && row.State.Cancelling():
			return true, fmt.Sprintf("%s: it has not confirmed the cancellation of command %s", member, command)
		case !ahead.begun:
			return true, fmt.Sprintf("%s: command %s is pending there", member, command)
		case isRebootCommand(d.v.Command(command)):
			return true, fmt.Sprintf("%s: command %s is rebooting it", member, command)
		case d.isScriptInTurn(d.v, d.v.Command(command)):
			return true, fmt.Sprintf("%s: command %s is running there", member, command)
		default:
			return true, fmt.Sprintf("%s: command %s is patching it", member, command)
		}
	}
	return false, ""
}

// giveTurn lets a target start, unless another member of its cluster has just got the turn.
// The caller holds d.mu.
func (d *decision) giveTurn(t target) bool {
	clusters := d.clusters(t.node)

	for _, cluster := range clusters {
		// A host can also ask for a turn itself (drain.go). If one got it since this decision began, a
		// member that reported itself in service may no longer be.
		if d.lastDrain[cluster] > d.drainTurnsSeen {
			return false
		}
		if holder := d.given[cluster].holder(d.v); holder != "" && holder != t.node {
			return false
		}
	}

	for _, cluster := range clusters {
		d.given[cluster] = turn{target: t, at: time.Now()}
	}
	d.started[t] = time.Now()
	d.free--
	return true
}

// freeSlots is how many more hosts may start. Voters go last and alone, so a percentage does
// not count them: 50% of two web servers and three voters is one web server.
func freeSlots(c *fleet.Command, voters []fleet.NodeID) int {
	if !c.Staged() || !strings.HasSuffix(c.MaxConcurrency, "%") {
		return math.MaxInt
	}

	targetedVoters := 0
	for _, id := range voters {
		if _, targeted := state.TargetIndex(c, id); targeted {
			targetedVoters++
		}
	}
	if targetedVoters == 0 {
		return math.MaxInt // the dispatcher applies the same limit
	}

	// Compute the limit that the command would have without its voters. Only the number of targets matters.
	others := fleet.Command{MaxConcurrency: c.MaxConcurrency, Targets: c.Targets[targetedVoters:]}
	limit, _ := others.Limits()
	return limit - c.Held()
}
