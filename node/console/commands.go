package console

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"maps"
	"strings"
	"time"

	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/run"
	"fleet/node/operator/targets"
	"fleet/node/ssm"
)

var commandRoutes = []Route{
	read("commands.list", commandList), read("commands.get", commandGet), stream("commands.watch", commandWatch),
	read("commands.output", commandOutput), duplex("commands.download", commandDownload), action("commands.cancel", commandCancel),
}

const (
	commandMaxRows   = 500
	commandMaxLine   = 200       // characters of a summary or a last line
	commandMaxOutput = 256 << 10 // bytes per stream and host
)

type commandSearch struct {
	run.Filter
	Node  string
	Limit int
}

// A commandRow is a command without its parameters and targets, which can be large.
type commandRow struct {
	ssm.Command
	Summary string
}

func commandRowOf(cmd ssm.Command) commandRow {
	summary := clip(strings.TrimSpace(run.Summary(cmd)), commandMaxLine)
	cmd.Parameters, cmd.InstanceIds, cmd.Targets = nil, nil, nil
	return commandRow{cmd, summary}
}

type commandHistory struct {
	Commands []commandRow
	More     bool
	Statuses []string // valid values of the status filter
}

func commandList(ctx context.Context, c *caller, req commandSearch) (commandHistory, error) {
	if req.Limit < 1 || req.Limit > commandMaxRows {
		return commandHistory{}, operator.Usagef("invalid limit %d: expected 1 to %d", req.Limit, commandMaxRows)
	}
	filters, err := req.Parse(time.Now())
	if err != nil {
		return commandHistory{}, err
	}
	all, err := run.History(ctx, c.api, filters, req.Node, req.Limit+1)
	if err != nil {
		return commandHistory{}, err
	}
	shown := first(all.Commands, req.Limit)
	return commandHistory{operator.Map(shown, commandRowOf), len(shown) < len(all.Commands), run.Statuses}, nil
}

type commandRef struct{ ID fleet.CommandID }

// commandGet also accepts a prefix of an ID, and "last".
func commandGet(ctx context.Context, c *caller, req struct{ ID string }) (commandRow, error) {
	if err := run.CheckID(req.ID); err != nil {
		return commandRow{}, err
	}
	id, err := run.Find(ctx, c.api, req.ID, run.Commands)
	if err != nil {
		return commandRow{}, err
	}
	cmd, err := run.Get(ctx, c.api, id)
	if err != nil {
		return commandRow{}, err
	}
	row := commandRowOf(*cmd)
	row.Parameters = cmd.Parameters
	maps.DeleteFunc(row.Parameters, func(name string, _ []string) bool { return document.IsCarried(name) })
	return row, nil
}

func commandCancel(ctx context.Context, c *caller, req commandRef) (none, error) {
	return none{}, run.Cancel(ctx, c.api, req.ID, nil)
}

type commandStreamRef struct {
	ID     fleet.CommandID
	Host   string // a name or an ID
	Stream string
}

func (r commandStreamRef) request(ctx context.Context, c *caller) (fleet.GetCommandOutputRequest, error) {
	req := fleet.GetCommandOutputRequest{CommandId: r.ID, Stream: r.Stream}
	n, err := targets.OneOrRemoved(ctx, c.api, r.Host, true)
	if err == nil {
		req.InstanceId = n.InstanceId
	}
	return req, err
}

// A commandText is a host's stdout or stderr, possibly truncated.
type commandText struct {
	Text  string
	Cut   bool   // Text is truncated
	Total uint64 // bytes that the host wrote; 0 if that is unknown
}

var errCommandOutputFull = errors.New("the output is too large to display")

// A commandBuffer is a buffer whose writes fail beyond commandMaxOutput bytes.
type commandBuffer struct{ b bytes.Buffer }

func (w *commandBuffer) Write(b []byte) (int, error) {
	n, _ := w.b.Write(b[:min(len(b), commandMaxOutput-w.b.Len())]) // it never fails
	if n < len(b) {
		return n, errCommandOutputFull
	}
	return n, nil
}

type commandHostOutput struct {
	commandText
	Unfinished string // the status of a host that has no output yet
}

func commandOutput(ctx context.Context, c *caller, ref commandStreamRef) (commandHostOutput, error) {
	req, err := ref.request(ctx, c)
	if err != nil {
		return commandHostOutput{}, err
	}
	// Read the status before the output. In the other order, a host that finished between the two
	// calls would appear finished but without output.
	if status := run.Unfinished(ctx, c.api, req.CommandId, req.InstanceId); status != "" {
		return commandHostOutput{Unfinished: status}, nil
	}
	var w commandBuffer
	kept, total, err := run.Copy(ctx, c.api, req, &w)
	full := errors.Is(err, errCommandOutputFull)
	if err != nil && !full {
		return commandHostOutput{}, err
	}
	return commandHostOutput{commandText: commandText{run.Plain(w.b.String()), full || kept < total, total}}, nil
}

// commandDownload sends a host's stored stdout or stderr, followed by an event with the byte counts.
func commandDownload(ctx context.Context, c *caller, ref commandStreamRef, send func(struct{ Kept, Total uint64 }) error, s *socket) error {
	req, err := ref.request(ctx, c)
	if err != nil {
		return err
	}
	kept, total, err := run.Copy(ctx, c.api, req, s) // a write fails once the page has closed the socket
	return cmp.Or(err, send(struct{ Kept, Total uint64 }{kept, total}))
}
