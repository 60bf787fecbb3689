package run

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator/targets"
)

// Able returns the hosts that can use a feature now: those that are online and run Linux.
// others explains why the rest cannot. feature is a plural, such as "snapshots".
//
// If the offline hosts cannot be looked up, Able returns that error, and counts all hosts as online.
func Able(ctx context.Context, api *client.Client, hosts []fleet.NodeView, feature string) (able []fleet.NodeView, others []string, _ error) {
	const strict = false // one missed heartbeat does not make a host offline
	offline, lookupErr := targets.Offline(ctx, api, targets.NamesByID(hosts), strict)

	skipped := map[string][]string{} // host names by reason
	for _, n := range hosts {
		_, isOffline := offline[n.InstanceId]
		var why string
		switch {
		case n.Platform != "": // it is empty for Linux
			why = feature + " are not supported on " + n.Platform
		case isOffline:
			why = "the host is offline"
		default:
			able = append(able, n)
			continue
		}
		skipped[why] = append(skipped[why], n.Name)
	}
	return able, formatHostsByReason(skipped), lookupErr
}

// formatHostsByReason returns one line for each reason, such as "web1: the host is offline".
func formatHostsByReason(hosts map[string][]string) (lines []string) {
	for why, names := range hosts {
		lines = append(lines, fleet.FewOf(names)+": "+why)
	}
	slices.Sort(lines)
	return lines
}

const (
	// resultPatience is how long after sending its command Each still retries unreachable voters.
	resultPatience = 24 * time.Hour

	cancelTimeout = 5 * time.Second
)

// Each runs the named built-in document on hosts, and waits for their results. If ctx ends, it
// cancels the command.
//
// It passes each successful result to onSuccess, which may be nil. A host on which the document
// fails, or for which onSuccess returns an error, is described in failures, and Each continues.
func Each(ctx context.Context, api *client.Client, hosts []fleet.NodeView, name string, parameters map[string][]string, o Options,
	onSuccess func(fleet.CommandID, *fleet.InvocationEvent) error) (_ fleet.CommandID, failures []string, _ error) {
	command, err := BuiltIn(name, parameters, o)
	if err != nil {
		return "", nil, err
	}
	if _, err := command.Bind(ctx, api, targets.Named(hosts)); err != nil {
		return "", nil, err
	}
	sent, err := command.Send(ctx, api)
	if err != nil {
		return "", nil, err
	}

	id := fleet.CommandID(sent.CommandId)
	names := targets.NamesByID(hosts)
	failed := map[string][]string{} // host names by reason
	watch := fleet.WatchCommandRequest{CommandId: id, Output: true}
	waitErr := Wait(ctx, api, watch, resultPatience, func(result *fleet.InvocationEvent) error {
		why := ""
		switch {
		case result.StatusDetails != fleet.Success.Details():
			why = readFailureReason(ctx, api, id, result)
		case onSuccess != nil:
			if err := onSuccess(id, result); err != nil {
				why = err.Error()
			}
		}
		if why != "" {
			failed[why] = append(failed[why], names[result.InstanceId])
		}
		return nil
	})

	if ctx.Err() != nil {
		cancelCtx, stop := context.WithTimeout(context.WithoutCancel(ctx), cancelTimeout)
		defer stop()
		_ = Cancel(cancelCtx, api, id, nil) //nolint:errcheck // if this fails, the command runs to its end
	}
	return id, formatHostsByReason(failed), waitErr
}

// readFailureReason returns why a command failed on a host. The result has a Reason, but it may be
// truncated. If the last line of stderr starts the same way, that line is the full text.
func readFailureReason(ctx context.Context, api *client.Client, id fleet.CommandID, result *fleet.InvocationEvent) string {
	ignoreUnreadable := func(string, error) {}
	whole, _ := Whole(ctx, api, id, *result, ignoreUnreadable) //nolint:errcheck // without the output, Reason is used
	stderr := strings.TrimSpace(Text(whole.Stderr))
	lastLine := stderr[strings.LastIndexByte(stderr, '\n')+1:]

	const comparedBytes = 40
	start := result.Reason[:min(len(result.Reason), comparedBytes)]
	if start != "" && strings.HasPrefix(lastLine, start) {
		return lastLine
	}
	return cmp.Or(result.Reason, result.StatusDetails)
}
