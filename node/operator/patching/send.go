package patching

// This file sends the command of a patch scan or installation, and records the JSON report that each
// host prints.
//
// The commands of one installation form a "patch run", whose ID is that of the first command. Each
// states its place in the run in its field PatchRun.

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
	"fleet/node/protocol/patchwire"
	"fleet/node/spec/patchspec"
)

// maxRollout is how long a client waits while no voter answers.
const maxRollout = 24 * time.Hour

// A patchCommand is a scan, or one phase of an installation.
type patchCommand struct {
	params map[string][]string // of the patch document

	// These describe the command's place in a patch run. They are zero for a scan.
	inRun    bool
	canaries bool
	others   patchwire.Others // hosts of the run that its first command does not target

	onSent     func(id string, to []fleet.NodeView) // called when the voters have accepted a command
	onHostDone func(*Host)
}

// withPosition adds the command's place in the patch run to o. runID is empty for the first command.
func (c patchCommand) withPosition(o run.Options, runID string) run.Options {
	position := patchwire.Position{Run: fleet.CommandID(runID), Canaries: c.canaries}

	// The comment has the position too, because "patch history" prints it.
	o.Comment = position.Comment(o.Comment)
	if c.inRun {
		o.PatchRun = position.Field(c.others)
	}
	return o
}

// sendAndWait sends c to nodes, and records their reports as they arrive. If one command would be
// too large, it sends several, in the order of nodes.
func (set *Set) sendAndWait(ctx context.Context, api *client.Client, c patchCommand, nodes []fleet.NodeView, o run.Options) error {
	command, err := run.BuiltIn(patchspec.Document, c.params, c.withPosition(o, set.RunID))
	if err != nil {
		return err
	}
	notes, err := command.Bind(ctx, api, targets.Named(nodes))
	if fleet.KindOf(err) == fleet.TooLarge && len(nodes) >= minSplit {
		// The request lists host IDs, so it may fit with fewer hosts. Each half can be split again.
		return set.sendInHalves(nodes, o, c.onHostDone, func(half []fleet.NodeView, halfOptions run.Options) error {
			return set.sendAndWait(ctx, api, c, half, halfOptions)
		})
	}
	set.Notes = append(set.Notes, notes...) // also after an error
	if err != nil {
		return err
	}

	result, err := command.Send(ctx, api)
	if err != nil {
		return err
	}
	id := result.CommandId
	c.onSent(id, nodes) // sets set.RunID, unless this is a scan
	if set.RunID != "" {
		stop := set.followDelays(ctx, api, id)
		defer stop()
	}
	return set.awaitReports(ctx, api, id, c.onHostDone)
}

// awaitReports records each host's result of a command, and then passes the host to done.
func (set *Set) awaitReports(ctx context.Context, api *client.Client, id string, done func(*Host)) error {
	watch := fleet.WatchCommandRequest{CommandId: fleet.CommandID(id), Output: true}
	err := run.Wait(ctx, api, watch, maxRollout, func(i *fleet.InvocationEvent) error {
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
	if err != nil {
		return &rollout.Detached{CommandID: id, Err: err}
	}
	return nil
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
