package remoterun

import (
	"context"
	"errors"
	"fmt"
	"time"

	"fleet/node/cli/cmdenv"
	"fleet/node/cli/display"
	"fleet/node/fleet"
	"fleet/node/lib/sleep"
	"fleet/node/operator/run"
	"fleet/node/operator/targets"
	"fleet/node/spec/nodeset"
	"fleet/raftfsm/entry"
)

// An offline host sends no events, so a command that waits for one appears to hang. The viewer
// therefore asks the voters about the hosts' heartbeats, in two cases:
//
//   - A host has not received the command. It has until the delivery deadline (run.ReachBy) to
//     reconnect. Once only such hosts are left, checkOffline finds them and reportOffline prints
//     the results so far. The wait ends if they are still offline at the deadline, which the
//     leader extends while it is late for an online host.
//   - A host went offline after it accepted the command. It may still be running it, so
//     explainWait only prints a note.

// offlineCheck is the result of a check that found all pending hosts offline.
type offlineCheck struct {
	began time.Time // in fleet time
	hosts map[fleet.NodeID]fleet.NodeView
}

// onlyUnreachableLeft reports whether all pending hosts were offline after the delivery deadline. An
// earlier check is not enough, because they may have reconnected. The caller holds the screen lock.
func (v *viewer) onlyUnreachableLeft() bool {
	pending := v.a.Counts.TargetCount - v.a.Counts.CompletedCount
	onlyOffline := v.offlineCount > 0 && pending == v.offlineCount
	return onlyOffline && v.offlineAt.After(run.ReachBy(v.a.Counts))
}

// errNotReached ends the wait once the delivery deadline has passed and only offline hosts are
// pending. Their final status is committed a minute later, to allow for clock skew, and the
// user need not wait for that.
var errNotReached = errors.New("not reached in time")

// offlineCheckInterval is how often pending hosts are checked for being offline.
const offlineCheckInterval = 5 * time.Second

// busyFrom is the number of new results above which a check for offline hosts is skipped,
// because a check is expensive: it makes the voters exchange heartbeat data for all hosts.
const busyFrom = 100

// checkOffline starts a check of the pending hosts, once no host is running the command. Only if
// all of them are offline does it send them to found. Otherwise the wait continues until the
// voters commit their results. The caller holds the screen lock.
func (v *viewer) checkOffline(ctx context.Context, found chan<- offlineCheck) {
	now := v.api.Time()
	counts := v.a.Counts
	pending := counts.TargetCount - counts.CompletedCount
	if counts.TargetCount == 0 || pending == 0 {
		return
	}

	// The first check after the deadline can end the wait, so it is not delayed.
	pastDeadline := now.After(run.ReachBy(counts))
	firstPastDeadline := pastDeadline && !v.lastCheck.After(run.ReachBy(counts))

	active := counts.InProgressCount + counts.CancellingCount + counts.StagedCount + counts.ReleasedCount
	resultsInFlight := len(v.a.Final) < counts.CompletedCount
	checkedRecently := !firstPastDeadline && now.Sub(v.lastCheck) < offlineCheckInterval
	if active > 0 || resultsInFlight || checkedRecently {
		return
	}

	v.lastCheck = now
	newResults := counts.CompletedCount - v.resultsAtCheck
	v.resultsAtCheck = counts.CompletedCount
	if newResults > busyFrom && pending > busyFrom {
		return
	}

	// After "command attach", the expected hosts are unknown, so the voters are asked below.
	var names map[fleet.NodeID]string
	if v.a.Expected != nil {
		names = v.a.Undelivered()
	}

	// The caller holds the screen lock, so the requests run in the background.
	v.checks.Go(func() {
		ctx, cancel := context.WithTimeout(ctx, offlineCheckInterval)
		defer cancel()

		if names == nil {
			names = run.Pending(ctx, v.api, v.a.Command)
		}
		if len(names) != pending {
			return // the list disagrees with the counts; the next check tries again
		}

		// After the delivery deadline, one missed heartbeat is enough for a host to count as offline.
		offline, err := targets.Offline(ctx, v.api, names, pastDeadline)
		if err != nil || len(offline) != pending {
			return
		}
		select {
		case found <- offlineCheck{began: now, hosts: offline}:
		case <-ctx.Done(): // the watch has ended
		}
	})
}

// reportOffline is called when only offline hosts are pending. It prints the results so far
// and the delivery deadline.
func (v *viewer) reportOffline(check offlineCheck) {
	var names []string
	for id, n := range check.hosts {
		if _, answered := v.a.Final[id]; answered {
			return // the host reconnected
		}
		names = append(names, cmdenv.FirstOf(n.Name, string(id)))
	}

	text := nodeset.Fold(names)
	v.offlineCount = len(check.hosts)
	v.offlineAt = check.began
	alreadyReported := text == v.offlineNames
	v.offlineNames = text

	until := run.ReachBy(v.a.Counts)
	left := until.Sub(v.api.Time())
	if alreadyReported || left <= 0 || !v.table || v.quiet {
		return
	}

	v.progress.Clear()
	if !Opt.Diff.Get(v.c) { // --diff needs the results of all hosts
		v.write()
	}
	fmt.Fprintf(v.env.Err, "waiting until %s (%s) for offline hosts: %s\n",
		until.Format("15:04:05"), display.Short(left), offlineAdvice(display.EscapeCell(text), cmdenv.Opt.Online.Get(v.c)))
}

// offlineAdvice appends a hint about --online to a list of hosts, unless that flag is already set.
func offlineAdvice(hosts string, online bool) string {
	if online {
		return hosts
	}
	return hosts + "; use --online to skip them"
}

// explainUnreached names the hosts that have not accepted the command after a few seconds, unless the
// progress display does that. Without a terminal, it names only those that are offline.
func (v *viewer) explainUnreached(ctx context.Context) (stop func()) {
	if v.progress.enabled() {
		return func() {}
	}

	ctx, onlyOnce := context.WithCancel(ctx)
	notify := func(_ fleet.CommandID, awaited []run.Awaited) {
		defer onlyOnce()
		for _, group := range awaited {
			group.Until = group.Until.Add(-entry.Skew) // see errNotReached
			reportedElsewhere := v.table               // by reportOffline
			if (group.Cause == run.CauseNotReached && v.env.ErrTTY) || (group.Cause == run.CauseOffline && !reportedElsewhere) {
				v.notice(cmdenv.WaitText(group, v.api.Time()))
			}
		}
	}
	return run.ExplainWait(run.WithWaitNotices(ctx, run.WaitNotices{After: v.env.Patience, Notify: notify}), v.api, v.a.Command)
}

// maxChecked is how many running hosts are checked for missed heartbeats at a time.
const maxChecked = 1000

// explainWait reports hosts that go offline after accepting the command, until ctx ends.
func (v *viewer) explainWait(ctx context.Context) {
	reported := map[fleet.NodeID]bool{}
	completed := 0

	for sleep.For(ctx, offlineCheckInterval) {
		v.screen.Lock()
		newResults := len(v.a.Final) - completed
		completed = len(v.a.Final)
		if newResults > busyFrom {
			v.screen.Unlock()
			continue
		}

		open := v.hostsToCheck(reported)
		v.screen.Unlock()

		for _, id := range v.reportMissedHeartbeats(ctx, open) {
			reported[id] = true
		}
	}
}

// hostsToCheck returns the names, by ID, of up to maxChecked unfinished hosts that have not been
// reported as offline. The caller holds the screen lock.
func (v *viewer) hostsToCheck(reported map[fleet.NodeID]bool) map[fleet.NodeID]string {
	open := map[fleet.NodeID]string{}
	for id, i := range v.a.Open {
		if !reported[id] && len(open) < maxChecked {
			open[id] = cmdenv.FirstOf(i.Name, string(id))
		}
	}
	return open
}

// reportMissedHeartbeats asks the voters which of the hosts are offline. It prints and returns
// those that still have no result.
func (v *viewer) reportMissedHeartbeats(ctx context.Context, hosts map[fleet.NodeID]string) (reported []fleet.NodeID) {
	const oneMissIsEnough = true
	asking, cancel := context.WithTimeout(ctx, offlineCheckInterval)
	offline, _ := targets.Offline(asking, v.api, hosts, oneMissIsEnough) // retried in the next round
	cancel()

	v.screen.Lock()
	defer v.screen.Unlock()

	var names []string
	for id := range offline {
		if _, waiting := v.a.Open[id]; waiting {
			reported = append(reported, id)
			names = append(names, hosts[id])
		}
	}
	if len(names) > 0 {
		v.progress.Clear()
		fmt.Fprintf(v.env.Err, "no recent heartbeat from %s; waiting for a reconnect or the command's timeout\n", display.EscapeCell(nodeset.Fold(names)))
	}
	return reported
}
