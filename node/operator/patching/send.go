package patching

// This file sends the command of a patch scan, and records the JSON report that each host prints.

import (
	"cmp"
	"context"
	"encoding/json"
	"time"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/lib/bounded"
	"fleet/node/operator/rollout"
	"fleet/node/operator/run"
	"fleet/node/operator/targets"
	"fleet/node/spec/patchspec"
)

// minSplit is the minimum number of hosts for which an oversized request is split. With fewer
// hosts, their IDs are not what makes the request too large.
const minSplit = 200

// maxRollout is how long a client waits while no voter answers.
const maxRollout = 24 * time.Hour

// sendAndWait scans nodes, and records their reports as they arrive. If one command would be too large, it
// sends several. The request lists the hosts of each patch group's baseline, so it shrinks with fewer hosts.
func (set *Set) sendAndWait(ctx context.Context, api *client.Client, params map[string][]string, nodes []fleet.NodeView,
	o run.Options) error {
	command, err := run.BuiltIn(patchspec.Document, params, o)
	if err != nil {
		return err
	}
	notes, err := command.Bind(ctx, api, targets.Named(nodes))
	if fleet.KindOf(err) == fleet.TooLarge && len(nodes) >= minSplit {
		half := len(nodes) / 2
		if err := set.sendAndWait(ctx, api, params, nodes[:half], o); err != nil {
			return err
		}
		return set.sendAndWait(ctx, api, params, nodes[half:], o)
	}
	set.Notes = append(set.Notes, notes...) // also after an error
	if err != nil {
		return err
	}

	result, err := command.Send(ctx, api)
	if err != nil {
		return err
	}
	scanned := func(h *Host) {
		if set.Scanned != nil {
			set.Scanned(h)
		}
	}
	if err := set.awaitReports(ctx, api, result.CommandId, scanned); err != nil {
		return &rollout.Detached{CommandID: result.CommandId, Err: err}
	}
	return nil
}

// awaitReports records each host's result of a command, and then passes the host to done.
func (set *Set) awaitReports(ctx context.Context, api *client.Client, id string, done func(*Host)) error {
	watch := fleet.WatchCommandRequest{CommandId: fleet.CommandID(id), Output: true}
	return run.Wait(ctx, api, watch, maxRollout, func(i *fleet.InvocationEvent) error {
		h := set.Hosts[i.InstanceId]
		if h == nil {
			return nil
		}
		r, err := readReport(ctx, api, id, i)
		if err != nil {
			return err
		}

		h.recordResult(id, i, r)
		done(h)
		return nil
	})
}

// recordResult stores the outcome of a command on the host. report is nil if it printed none.
func (h *Host) recordResult(commandID string, result *fleet.InvocationEvent, report *patchspec.Report) {
	h.CommandId = commandID
	h.Status, h.Reason = result.StatusDetails, result.Reason
	h.ReasonCodes, h.PatchRemark = result.ReasonCodes, result.PatchRemark
	if report != nil {
		h.Report = report
	}
}

// maxPatchReport is well above the report size of a host on which every package is outdated.
const maxPatchReport = 4 << 20

// readReport parses a host's output as a patch report. It returns nil if the output is not a report.
func readReport(ctx context.Context, api *client.Client, command string, i *fleet.InvocationEvent) (*patchspec.Report, error) {
	text := []byte(i.Stdout.Text)
	if i.Stdout.Truncated {
		out, err := api.Output(ctx, fleet.GetCommandOutputRequest{CommandId: fleet.CommandID(command), InstanceId: i.InstanceId})
		if err != nil {
			return nil, err
		}
		text, err = bounded.Read(out, maxPatchReport)
		closeErr := out.Close()
		if err := cmp.Or(err, closeErr); err != nil {
			return nil, err
		}
	}

	r := new(patchspec.Report)
	if json.Unmarshal(text, r) != nil || r.Operation == "" {
		return nil, nil // the command was run with text output, or never started
	}
	return r, nil
}
