package cli

import (
	"encoding/csv"
	"fmt"
	"io"
	"strconv"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/feature/patch"
	"fleet/node/fleet"
	"fleet/node/ssm"
)

func (e *env) patchHistory(c *cli.Context, api *client.Client) error {
	req := ssm.ListCommandsRequest{Filters: []ssm.CommandFilter{{Key: "DocumentName", Value: patch.Document}}}
	if host := c.Args().First(); host != "" {
		node, err := oneNode(c, api, host, true)
		if err != nil {
			return err
		}
		req.InstanceId = string(node.InstanceId)
	}
	if c.Bool("packages") {
		return e.packageHistory(c, api, req.InstanceId)
	}
	if c.IsSet("since") || c.String("output") == formCSV {
		return usagef("--since and -o csv require --packages")
	}
	list, err := newestCommands(c, api, req, c.Int("limit"))
	if err != nil {
		return err
	}
	names := []string{}
	for _, command := range list.Commands {
		names = append(names, command.CommandId)
	}
	return e.print(c, result{value: list, names: names, table: func(w io.Writer) {
		t := newTable("SENT", "COMMAND", "WHAT", "STATUS", "HOSTS", "FAILED", "COMMENT")
		for _, command := range list.Commands {
			what := strings.Join(command.Parameters["Operation"], "")
			t.add(date(fleet.Instant(command.RequestedDateTime)), command.CommandId, what, statusText(command.Status, command.StatusDetails), strconv.Itoa(command.TargetCount), strconv.Itoa(command.ErrorCount), command.Comment)
		}
		t.write(w)
	}})
}

// packageHistory lists the rows of patch_change, of one host or all.
func (e *env) packageHistory(c *cli.Context, api *client.Client, host string) error {
	sql := `SELECT strftime('%Y-%m-%dT%H:%M:%SZ', Time) AS Time, node AS Host, Name || '.' || Architecture AS Package, Action, OldVersion, NewVersion,
Result, Reboot, Operator, ExecutionId AS CommandId, node_id AS InstanceId, IDs, Reason FROM patch_change c WHERE true`
	if host != "" {
		sql += " AND node_id = " + sqlText(host)
	}
	if c.IsSet("since") {
		since, err := parseWhen("since", c.String("since"), e.now().UTC(), false)
		if err != nil {
			return err
		}
		sql += " AND c.Time >= " + sqlText(since.UTC().Format(time.DateTime))
	}
	sql += " ORDER BY 1 DESC, 2, node_id, 3, 4"
	if c.IsSet("limit") && c.Int("limit") > 0 {
		sql = fmt.Sprintf("SELECT * FROM (%s LIMIT %d)", sql, c.Int("limit"))
	}
	changes, names := []patch.Row{}, []string{}
	a, err := eachRow(c, api, sql, func(row patch.Row) { changes, names = append(changes, row), append(names, row["Package"]) })
	if invalidQuery(err) {
		return fleet.Errorf(fleet.Invalid, "%w", err).WithHint("the package history requires upgraded voters; if they are, narrow it with a HOST or --since")
	} else if err != nil {
		return err
	}
	var silent []string
	for _, u := range a.Unknown {
		if host == "" || host == string(u.InstanceId) {
			silent = append(silent, u.Name)
		}
	}
	if len(silent) > 0 {
		e.notes([]string{"changes may be missing for hosts that are offline or run an older release: " + foldNames(silent)})
	}
	rows := [][]string{{"time", "host", "package", "action", "old_version", "new_version", "result", "reboot", "operator", "command_id", "host_id", "ids", "reason"}}
	for _, change := range changes {
		var row []string
		for _, column := range a.Columns {
			row = append(row, change[column])
		}
		rows = append(rows, row)
	}
	if c.String("output") == formCSV {
		return writeRows(csv.NewWriter(e.out), rows)
	}
	return e.print(c, result{value: struct {
		Changes []patch.Row `json:"Changes"`
	}{changes}, names: names, table: func(w io.Writer) {
		header := []string{"TIME", "HOST", "PACKAGE", "ACTION", "OLD", "NEW", "RESULT", "REBOOT", "OPERATOR"}
		t := newTable(header...)
		for _, row := range rows[1:] {
			for i := range row {
				row[i] = firstOf(row[i], "-")
			}
			t.add(row[:len(header)]...)
		}
		t.write(w)
	}})
}
