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

// Able returns the hosts that can run a Linux feature of release 0.4.0 now, and describes the others.
func Able(ctx context.Context, api *client.Client, hosts []fleet.NodeView, feature string) (able []fleet.NodeView, others []string, _ error) {
	offline, err := targets.Offline(ctx, api, targets.NamesByID(hosts), false)
	skipped := map[string][]string{}
	for _, n := range hosts {
		_, isOffline := offline[n.InstanceId]
		var why string
		switch {
		case n.Platform != "":
			why = feature + " are not supported on " + n.Platform
		case targets.Before040(n):
			why = "the agent needs an upgrade"
		case isOffline:
			why = "the host is offline"
		default:
			able = append(able, n)
			continue
		}
		skipped[why] = append(skipped[why], n.Name)
	}
	return able, formatHostsByReason(skipped), err
}

func formatHostsByReason(hosts map[string][]string) (lines []string) {
	for why, names := range hosts {
		lines = append(lines, fleet.FewOf(names)+": "+why)
	}
	slices.Sort(lines)
	return lines
}

// Each calls each, unless it is nil, for the hosts on which a built-in document succeeds, and describes the others.
// If ctx ends, it cancels the command.
func Each(ctx context.Context, api *client.Client, hosts []fleet.NodeView, name string, parameters map[string][]string, o Options,
	each func(fleet.CommandID, *fleet.InvocationEvent) error) (_ fleet.CommandID, failures []string, _ error) {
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
	err = Wait(ctx, api, watch, 24*time.Hour, func(i *fleet.InvocationEvent) error {
		why := ""
		switch {
		case i.StatusDetails != fleet.Success.Details():
			why = readFailureReason(ctx, api, id, i)
		case each != nil:
			if err := each(id, i); err != nil {
				why = err.Error()
			}
		}
		if why != "" {
			failed[why] = append(failed[why], names[i.InstanceId])
		}
		return nil
	})

	if ctx.Err() != nil {
		cancelling, stop := context.WithTimeout(context.WithoutCancel(ctx), 5*time.Second)
		defer stop()
		_ = Cancel(cancelling, api, id, nil) //nolint:errcheck // it ends by itself otherwise
	}
	return id, formatHostsByReason(failed), err
}

// readFailureReason returns why a step failed. Its reason may be truncated.
func readFailureReason(ctx context.Context, api *client.Client, id fleet.CommandID, i *fleet.InvocationEvent) string {
	whole, _ := Whole(ctx, api, id, *i, func(string, error) {}) //nolint:errcheck // then the reason must do
	text := strings.TrimSpace(Text(whole.Stderr))
	line := text[strings.LastIndexByte(text, '\n')+1:]

	// A line that starts like the reason is its full text.
	const comparedBytes = 40
	start := i.Reason[:min(len(i.Reason), comparedBytes)]
	if start != "" && strings.HasPrefix(line, start) {
		return line
	}
	return cmp.Or(i.Reason, i.StatusDetails)
}
