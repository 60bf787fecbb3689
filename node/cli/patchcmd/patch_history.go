package patchcmd

import (
	"fmt"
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
	table := commandHistoryTable(list.Commands)
	return env.Print(c, cmdenv.Result{Value: list, Names: names, Table: table.Write})
}

// commandHistoryTable has a row for each patch command. The columns LIKE and VIA appear only if
// a command uses one of them.
func commandHistoryTable(commands []ssm.Command) *display.Table {
	showSources := slices.ContainsFunc(commands, usesLikeOrVia)

	header := []string{"SENT", "COMMAND", "WHAT", "STATUS", "HOSTS", "FAILED", "COMMENT"}
	if showSources {
		header = append(header, "LIKE", "VIA")
	}
	table := display.NewTable(header...)

	for _, command := range commands {
		row := []string{
			display.Date(fleet.Instant(command.RequestedDateTime)),
			command.CommandId,
			strings.Join(command.Parameters["Operation"], ""),
			display.StatusText(command.Status, command.StatusDetails),
			strconv.Itoa(command.TargetCount),
			strconv.Itoa(command.ErrorCount),
			command.Comment,
		}
		if showSources {
			like, via := patching.Sources(&command)
			row = append(row, like, via)
		}
		table.Add(row...)
	}
	return table
}

func usesLikeOrVia(command ssm.Command) bool {
	return len(command.Parameters["Like"]) > 0 || len(command.Parameters["Via"]) > 0
}

// packageHistory lists the packages that patching or other tools changed, on some hosts or all.
func packageHistory(env *cmdenv.Env, c *cli.Context, api *client.Client, hosts []string) error {
	var since time.Time
	if opt.Since.IsSet(c) {
		const endOfDay = false // a date stands for the start of that day
		var err error
		since, err = cmdenv.ParseWhen("since", opt.Since.Get(c), env.Now().UTC(), endOfDay)
		if err != nil {
			return err
		}
	}

	// The flag's default applies only to the list of commands. Zero means no limit.
	var limit int
	if opt.Limit.IsSet(c) {
		limit = opt.Limit.Get(c)
	}

	history, err := patching.AllChanges(c.Context, api, hosts, since, limit)
	if err != nil {
		return err
	}
	env.Notes(history.Notes())

	if cmdenv.Opt.Output.Get(c) == cmdenv.FormCSV {
		return cmdenv.WriteRows(env.Out, packageHistoryCSV(history))
	}

	var names []string
	table := display.NewTable("TIME", "HOST", "PACKAGE", "ACTION", "OLD", "NEW", "RESULT", "REBOOT", "OPERATOR", "COMMAND")
	for _, change := range history.Changes {
		names = append(names, change["Package"])
		command := fmt.Sprintf("%.8s", change["CommandId"]) // "patch undo" and "patch report" accept this prefix
		table.Add(
			change["Time"], change["Host"], change["Package"], change["Action"],
			change["OldVersion"], change["NewVersion"], change["Result"], change["Reboot"], change["Operator"],
			cmdenv.FirstOf(command, "outside"),
		)
	}
	return env.Print(c, cmdenv.Result{Value: history, Names: names, Table: table.Write})
}

// packageHistoryCSV returns a header, and a row with all the fields of each change.
func packageHistoryCSV(history *patching.History) [][]string {
	columns := []struct{ title, field string }{
		{"time", "Time"},
		{"host", "Host"},
		{"package", "Package"},
		{"action", "Action"},
		{"old_version", "OldVersion"},
		{"new_version", "NewVersion"},
		{"result", "Result"},
		{"reboot", "Reboot"},
		{"operator", "Operator"},
		{"command_id", "CommandId"},
		{"host_id", "InstanceId"},
		{"ids", "IDs"},
		{"reason", "Reason"},
	}

	var header []string
	for _, column := range columns {
		header = append(header, column.title)
	}

	rows := [][]string{header}
	for _, change := range history.Changes {
		var row []string
		for _, column := range columns {
			row = append(row, change[column.field])
		}
		rows = append(rows, row)
	}
	return rows
}

// nodeSetSyntax has the characters that distinguish a set of hosts, such as web[1-3] or db*, from
// the name or ID of one host.
const nodeSetSyntax = ",[*?@!&^ "

// historyHosts returns the IDs of the argument's hosts, or nil without an argument.
func historyHosts(c *cli.Context, api *client.Client) ([]string, error) {
	arg := c.Args().First()
	if arg == "" {
		return nil, nil
	}

	if !strings.ContainsAny(arg, nodeSetSyntax) {
		const brief = true // only the ID is needed
		node, err := targets.One(c.Context, api, arg, brief)
		if err != nil {
			return nil, err
		}
		return []string{string(node.InstanceId)}, nil
	}

	selection, err := targets.Resolve(c.Context, api, targets.Selector{Sets: []string{arg}})
	if err != nil {
		return nil, err
	}
	if err := selection.Require(); err != nil {
		return nil, err // no host matches
	}
	return targets.IDs(selection.Nodes), nil
}
