package patchcmd

import (
	"io"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/cli/cmdenv"
	"fleet/node/cli/display"
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/patching"
	"fleet/node/operator/targets"
	"fleet/node/ssm"
)

func patchHistory(env *cmdenv.Env, c *cli.Context, api *client.Client) error {
	ids, err := historyHosts(c, api)
	if err != nil {
		return err
	}
	if opt.Packages.Get(c) {
		return packageHistory(env, c, api, ids)
	}
	if opt.Since.IsSet(c) || cmdenv.Opt.Output.Get(c) == cmdenv.FormCSV {
		return cmdenv.Usagef("--since and -o csv require --packages")
	}

	list, err := patching.Commands(c.Context, api, ids, opt.Limit.Get(c))
	if err != nil {
		return err
	}

	names := operator.Map(list.Commands, func(command ssm.Command) string { return command.CommandId })
	t := display.NewTable("SENT", "COMMAND", "WHAT", "STATUS", "HOSTS", "FAILED", "COMMENT", "LIKE", "VIA")
	for _, command := range list.Commands {
		what := strings.Join(command.Parameters["Operation"], "")
		like, via := patching.Sources(&command)
		sent := display.Date(fleet.Instant(command.RequestedDateTime))
		status := display.StatusText(command.Status, command.StatusDetails)
		t.Add(sent, command.CommandId, what, status,
			strconv.Itoa(command.TargetCount), strconv.Itoa(command.ErrorCount), command.Comment, like, via)
	}

	// LIKE and VIA, the last two columns, appear only if a command uses one of them.
	hasSources := func(c ssm.Command) bool { return len(c.Parameters["Like"]) > 0 || len(c.Parameters["Via"]) > 0 }
	if !slices.ContainsFunc(list.Commands, hasSources) {
		t.Rows = operator.Map(t.Rows, func(row []string) []string { return row[:len(row)-2] })
	}
	return env.Print(c, cmdenv.Result{Value: list, Names: names, Table: t.Write})
}

// packageHistory lists the rows of patch_change, of some hosts or all.
func packageHistory(env *cmdenv.Env, c *cli.Context, api *client.Client, hosts []string) error {
	var since time.Time
	var limit int
	var err error
	if opt.Since.IsSet(c) {
		if since, err = cmdenv.ParseWhen("since", opt.Since.Get(c), env.Now().UTC(), false); err != nil {
			return err
		}
	}
	if opt.Limit.IsSet(c) {
		limit = opt.Limit.Get(c)
	}

	h, err := patching.Changes(c.Context, api, hosts, since, limit)
	if err != nil {
		return err
	}
	env.Notes(h.Notes())

	var names []string
	rows := [][]string{{
		"time", "host", "package", "action", "old_version", "new_version", "result", "reboot", "operator",
		"command_id", "host_id", "ids", "reason", // not in the table
	}}
	for _, change := range h.Changes {
		row := operator.Map(h.Columns, func(column string) string { return change[column] })
		rows = append(rows, row)
		names = append(names, change["Package"])
	}

	if cmdenv.Opt.Output.Get(c) == cmdenv.FormCSV {
		return cmdenv.WriteRows(env.Out, rows)
	}
	return env.Print(c, cmdenv.Result{Value: h, Names: names, Table: func(w io.Writer) {
		header := []string{"TIME", "HOST", "PACKAGE", "ACTION", "OLD", "NEW", "RESULT", "REBOOT", "OPERATOR"}
		t := display.NewTable(header...)
		for _, row := range rows[1:] {
			t.Add(row[:len(header)]...)
		}
		t.Write(w)
	}})
}

// historyHosts returns the IDs of the argument's hosts, or nil without one.
func historyHosts(c *cli.Context, api *client.Client) ([]string, error) {
	switch set := c.Args().First(); {
	case set == "":
		return nil, nil
	case strings.ContainsAny(set, ",[*?@!&^ "):
		s, err := targets.Resolve(c.Context, api, targets.Selector{Sets: []string{set}})
		if err != nil {
			return nil, err
		}
		return operator.Map(s.Nodes, func(n fleet.NodeView) string { return string(n.InstanceId) }), s.Require()
	default:
		node, err := targets.One(c.Context, api, set, true)
		if err != nil {
			return nil, err
		}
		return []string{string(node.InstanceId)}, nil
	}
}
