package remoterun

// This file handles commands that reboot their hosts. Those hosts may include the voter that serves
// this client, or enough voters to lose the quorum. A broken watch is then expected, so the client
// reconnects for as long as a reboot may take (Answers.patience). For other commands, that time is 0.

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/urfave/cli/v2"

	"fleet/node/cli/cmdenv"
	"fleet/node/cli/display"
	"fleet/node/fleet"
	"fleet/node/lib/sleep"
	"fleet/node/operator/run"
	"fleet/node/spec/nodeset"
)

// confirm prompts before every reboot, and before any other command on many hosts.
func confirm(env *cmdenv.Env, c *cli.Context, command *run.Command) error {
	if command.RebootKind() != run.ManagedReboot {
		return env.ConfirmMany(c, len(command.Nodes))
	}
	const maxNamesWidth = 200
	names := display.Truncate(cmdenv.FoldViews(command.Nodes), maxNamesWidth)
	return env.ConfirmUnlessYes(c, fmt.Sprintf("Reboot %s (%s)?", display.Count(len(command.Nodes), "host"), names))
}

// expectReboot records whether the command reboots its hosts.
func (a *Answers) expectReboot(documentName string, parameters map[string][]string) {
	a.Reboot = run.RebootOf(documentName, parameters)
	if a.Reboot == run.ManagedReboot {
		a.patience = run.RebootTimeout(parameters)
	}
}

// outageKinds are the errors of a watch while its voter is down or has no quorum.
var outageKinds = []fleet.Kind{fleet.Unavailable, fleet.Unknown, fleet.NoQuorum, fleet.NotLeader}

// watch displays the command's events until it ends. It survives an outage of up to v.a.patience.
func (v *viewer) watch(ctx context.Context, req fleet.WatchCommandRequest) error {
	var outageBegan time.Time // zero while there is no outage
	finished := map[fleet.NodeID]bool{}
	handle := func(ev fleet.WatchEvent) error {
		outageBegan = time.Time{} // any event ends an outage, so the next one gets the full time again

		// After a reconnect, the voter repeats the results so far. Do not print them twice.
		if i := ev.Invocation; i != nil {
			if finished[i.InstanceId] {
				return nil
			}
			finished[i.InstanceId] = i.Final
		}
		return v.handleEvent(ev)
	}

	for {
		err := v.api.Watch(ctx, req, handle)
		outage := err != nil && ctx.Err() == nil && slices.Contains(outageKinds, fleet.KindOf(err))
		if !outage || v.a.patience == 0 {
			return err
		}

		if outageBegan.IsZero() {
			outageBegan = time.Now()
			v.notice("no response from the voters; waiting up to " + display.Short(v.a.patience) + " for their return")
		}
		if time.Since(outageBegan) > v.a.patience {
			return err
		}
		if !sleep.For(ctx, time.Second) {
			return context.Cause(ctx)
		}
	}
}

// notice prints a line above the progress display.
func (v *viewer) notice(text string) {
	if v.quiet {
		return
	}
	v.screen.Lock()
	defer v.screen.Unlock()
	v.progress.Clear()
	v.env.Say(text)
}

// reasonInterval is how often the reasons of waiting hosts are read while nothing else happens.
const reasonInterval = 10 * time.Second

// explainReboot reports why hosts wait, until ctx ends. It polls, because a watch has no event for
// a new reason, and none for a pending host.
func (v *viewer) explainReboot(ctx context.Context) {
	reported := map[string]string{} // the last reason printed, by host ID
	backoff := sleep.Backoff{First: explainAfter, Max: reasonInterval}
	for backoff.Wait(ctx) {
		v.screen.Lock()
		idle := v.env.Now().Sub(v.lastEvent) >= explainAfter
		v.screen.Unlock()
		if !idle {
			continue
		}

		detail, err := run.Describe(ctx, v.api, v.a.Command)
		if err != nil {
			continue // the watch reports a lasting failure
		}

		hosts := map[string][]string{} // by new reason
		for _, i := range detail.CommandInvocations {
			reason := i.TraceOutput
			if run.IsFinal(i.Status) || reason == "" || reason == reported[i.InstanceId] {
				continue
			}
			reported[i.InstanceId] = reason
			hosts[reason] = append(hosts[reason], cmdenv.FirstOf(i.InstanceName, i.InstanceId))
		}
		for _, reason := range slices.Sorted(maps.Keys(hosts)) {
			v.notice(nodeset.Fold(hosts[reason]) + ": " + reason)
		}
	}
}
