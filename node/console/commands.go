package console

import (
	"cmp"
	"context"
	"maps"
	"strings"

	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/run"
	"fleet/node/ssm"
)

var commandRoutes = []Route{
	read("commands.list", commandList),
	read("commands.get", commandGet),
	stream("commands.watch", commandWatch),
	read("commands.output", commandOutput),
	duplex("commands.download", commandDownload),
	read("commands.find", commandFind),
	action("commands.cancel", commandCancel),
}

const (
	commandMaxRows = 10_000 // for a download; the page shows fewer
	commandMaxLine = 200    // characters of a summary or a last line
)

type commandSearch struct {
	run.Filter
	Node  string
	Limit int
	All   bool // include sessions and other internal commands

	OnHost bool // Node is an ID, and each row has the status on that host
}

// A commandRow is a command without its parameters and targets, which can be large.
type commandRow struct {
	ssm.Command
	Summary string
}

func commandRowOf(cmd ssm.Command) commandRow {
	summary := clip(strings.TrimSpace(run.Summary(cmd)), commandMaxLine)
	cmd.Parameters = nil
	cmd.InstanceIds = nil
	cmd.Targets = nil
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
	filters, err := req.Parse(now(ctx))
	if err != nil {
		return commandHistory{}, err
	}

	// One extra command shows whether there are more.
	listing := run.Listing{Filters: filters, Host: req.Node, Limit: req.Limit + 1, HideInternal: !req.All && req.Document == ""}
	all, hidden, err := listing.Read(ctx, c.api)
	if err != nil {
		return commandHistory{}, err
	}
	shown := first(all.Commands, req.Limit)

	if req.OnHost {
		statuses, err := run.StatusesOn(ctx, c.api, fleet.NodeID(req.Node), shown)
		if err != nil {
			return commandHistory{}, err
		}
		for i := range shown {
			shown[i].Status = cmp.Or(statuses[shown[i].CommandId], "Unknown")
		}
	}
	return commandHistory{
		Commands: operator.Map(shown, commandRowOf),
		More:     len(shown) < len(all.Commands) || hidden == run.MaxHidden,
		Statuses: run.Statuses,
	}, nil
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
	if input := fleet.DescribeInput(cmd.Parameters[fleet.InputParameter]); input != "" {
		row.Parameters["sealed input"] = []string{input}
	}
	maps.DeleteFunc(row.Parameters, func(name string, _ []string) bool { return document.IsCarried(name) })
	return row, nil
}

func commandCancel(ctx context.Context, c *caller, req commandRef) (none, error) {
	return none{}, run.Cancel(ctx, c.api, req.ID, nil)
}
