package cli

import (
	"encoding/csv"
	"io"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/patching"
	"fleet/node/operator/targets"
	"fleet/node/ssm"
)

func (e *env) patchHistory(c *cli.Context, api *client.Client) error {
	ids, err := historyHosts(c, api)
	if err != nil {
		return err
	}
	if c.Bool("packages") {
		return e.packageHistory(c, api, ids)
	}
	if c.IsSet("since") || c.String("output") == formCSV {
		return usagef("--since and -o csv require --packages")
	}
	list, err := patching.Commands(c.Context, api, ids, c.Int("limit"))
	if err != nil {
		return err
	}
	names := operator.Map(list.Commands, func(command ssm.Command) string { return command.CommandId })
	t := newTable("SENT", "COMMAND", "WHAT", "STATUS", "HOSTS", "FAILED", "COMMENT", "LIKE", "VIA")
	for _, command := range list.Commands {
		what := strings.Join(command.Parameters["Operation"], "")
		like, via := patching.Sources(&command)
		t.add(date(fleet.Instant(command.RequestedDateTime)), command.CommandId, what, statusText(command.Status, command.StatusDetails), strconv.Itoa(command.TargetCount), strconv.Itoa(command.ErrorCount), command.Comment, like, via)
	}
	if !slices.ContainsFunc(list.Commands, func(c ssm.Command) bool { return len(c.Parameters["Like"])+len(c.Parameters["Via"]) > 0 }) {
		t.rows = operator.Map(t.rows, func(row []string) []string { return row[:len(row)-2] })
	}
	return e.print(c, result{value: list, names: names, table: t.write})
}

// packageHistory lists the rows of patch_change, of some hosts or all.
func (e *env) packageHistory(c *cli.Context, api *client.Client, hosts []string) error {
	var since time.Time
	var limit int
	var err error
	if c.IsSet("since") {
		if since, err = parseWhen("since", c.String("since"), e.now().UTC(), false); err != nil {
			return err
		}
	}
	if c.IsSet("limit") {
		limit = c.Int("limit")
	}
	h, err := patching.Changes(c.Context, api, hosts, since, limit)
	if err != nil {
		return err
	}
	e.notes(h.Notes())
	var names []string
	rows := [][]string{{"time", "host", "package", "action", "old_version", "new_version", "result", "reboot", "operator", "command_id", "host_id", "ids", "reason"}}
	for _, change := range h.Changes {
		row := operator.Map(h.Columns, func(column string) string { return change[column] })
		rows, names = append(rows, row), append(names, change["Package"])
	}
	if c.String("output") == formCSV {
		return writeRows(csv.NewWriter(e.out), rows)
	}
	return e.print(c, result{value: h, names: names, table: func(w io.Writer) {
		header := []string{"TIME", "HOST", "PACKAGE", "ACTION", "OLD", "NEW", "RESULT", "REBOOT", "OPERATOR"}
		t := newTable(header...)
		for _, row := range rows[1:] {
			t.add(row[:len(header)]...)
		}
		t.write(w)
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
