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
		var why string
		switch _, isOffline := offline[n.InstanceId]; {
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
	return able, byReason(skipped), err
}

func byReason(hosts map[string][]string) (lines []string) {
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
	if err == nil {
		_, err = command.Bind(ctx, api, targets.Named(hosts))
	}
	if err != nil {
		return "", nil, err
	}
	sent, err := command.Send(ctx, api)
	if err != nil {
		return "", nil, err
	}
	id, names, failed := fleet.CommandID(sent.CommandId), targets.NamesByID(hosts), map[string][]string{}
	err = Wait(ctx, api, fleet.WatchCommandRequest{CommandId: id, Output: true}, 24*time.Hour, func(i *fleet.InvocationEvent) error {
		why := ""
		if i.StatusDetails != fleet.Success.Details() {
			why = lastLine(ctx, api, id, i)
		} else if each == nil {
			return nil
		} else if err := each(id, i); err != nil {
			why = err.Error()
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
	return id, byReason(failed), err
}

// lastLine returns why a step failed. Its reason may be truncated.
func lastLine(ctx context.Context, api *client.Client, id fleet.CommandID, i *fleet.InvocationEvent) string {
	whole, _ := Whole(ctx, api, id, *i, func(string, error) {}) //nolint:errcheck // then the reason must do
	text := strings.TrimSpace(Text(whole.Stderr))
	if line := text[strings.LastIndexByte(text, '\n')+1:]; i.Reason != "" && strings.HasPrefix(line, i.Reason[:min(len(i.Reason), 40)]) {
		return line
	}
	return cmp.Or(i.Reason, i.StatusDetails)
}
