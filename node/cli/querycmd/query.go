package querycmd

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"fleet/node/cli/cmdenv"
	"fleet/node/cli/display"
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/query"
	"fleet/node/spec/inventoryspec"
)

// maxRows is the most rows that the voters return for one query.
const maxRows = 100_000

// QueryCommand returns "fleet query".
func QueryCommand(env *cmdenv.Env) *cli.Command {
	return env.Leaf(&cli.Command{
		Name: "query", Category: cmdenv.CategoryDaily, ArgsUsage: "SQL", Usage: "query the inventory with SQL",
		Description: `Runs a read-only SQLite query on the inventory: packages, services, addresses, users
and more. Every table has the columns node, node_id and labels; --schema lists the
tables. For offline hosts, the last report is used. The number of hosts without
current data is printed to stderr.

Versions compare as they do in package managers. Times are UTC: 2026-12-31 23:59:59.

Examples:
  fleet query "SELECT node, version FROM application WHERE name = 'openssl' AND version < '3.0.17'"
  fleet query "SELECT node, name FROM service WHERE status = 'failed'"
  fleet query "SELECT node FROM kernel WHERE running AND labels->>'role' = 'web'" -o name
  fleet query --schema application
  fleet query - < question.sql

Exit codes: 0 success, 1 request failed, 3 no quorum, 4 permission denied,
5 the result was truncated, 64 usage error`,
		Flags: cmdenv.Flags([]cli.Flag{
			opt.Schema.Define("list the tables, or the columns of the given table"),
			cmdenv.AtFlag(env),
			opt.Limit.Define("print at most `N` rows (default and maximum 100000)"),
		}, cmdenv.RowsFlag(), cmdenv.StaleFlag(), cmdenv.ClientFlags(), cmdenv.TimeoutFlag()),
	}, cmdenv.AnyArgs, cmdenv.WithFormatCheck(runQuery))
}

func runQuery(env *cmdenv.Env, c *cli.Context) error {
	if opt.Schema.Get(c) {
		return printSchema(env, c)
	}

	sql := strings.Join(c.Args().Slice(), " ")
	if sql == "-" {
		const maxQuery = 64 << 10 // bytes
		b, err := env.ReadInput("-", maxQuery)
		if err != nil {
			return err
		}
		sql = string(b)
	}
	if strings.TrimSpace(sql) == "" {
		return cmdenv.Usagef("fleet query requires an SQL query").
			WithHint(`fleet query "SELECT node, version FROM application WHERE name = 'bash'"`)
	}
	return askAndPrint(env, c, sql, query.Advice(sql)...)
}

// askAndPrint runs a query and prints its result, after the notes.
func askAndPrint(env *cmdenv.Env, c *cli.Context, sql string, notes ...string) error {
	api, err := env.Connect(c)
	if err != nil {
		return err
	}
	defer api.Close()

	req := fleet.QueryInventoryRequest{Query: sql, At: cmdenv.Opt.At.Get(c), MaxRows: cmp.Or(opt.Limit.Get(c), maxRows)}
	a, err := query.Ask(c.Context, api, req)
	if err != nil {
		return err
	}
	env.Notes(notes)
	env.NoteHidden(c, api)
	return printRows(env, c, a)
}

// writeRows prints the rows of a query result in the selected form. A row's name is its first cell.
func writeRows(env *cmdenv.Env, c *cli.Context, a *fleet.QueryInventoryResult) error {
	if cmdenv.Opt.Output.Get(c) == cmdenv.FormCSV {
		return query.WriteCSV(env.Out, a)
	}

	cells := query.Texts(a)
	names := make([]string, len(a.Rows))
	for i, row := range cells {
		if len(row) > 0 {
			names[i] = row[0]
		}
	}

	return env.Print(c, cmdenv.Result{Value: a, Names: slices.Compact(names), Table: func(w io.Writer) {
		t := &display.Table{}
		t.Add(operator.Map(a.Columns, strings.ToUpper)...)
		for _, row := range cells {
			t.Add(row...)
		}
		t.Write(w)
	}})
}

// printRows prints a query result, and notes on stderr if it is incomplete.
func printRows(env *cmdenv.Env, c *cli.Context, a *fleet.QueryInventoryResult) error {
	if err := writeRows(env, c, a); err != nil {
		return err
	}

	if a.More && len(a.Rows) == opt.Limit.Get(c) {
		env.Notes([]string{"more rows match; raise --limit to see them"})
	} else if a.More {
		env.WarningLines([]fleet.Warning{{
			Message: "result truncated to " + display.Count(len(a.Rows), "row"),
			Remedy:  "select fewer rows or columns; in SQL, LIMIT and OFFSET read a large result in parts",
		}})
		env.ExitPartial(cmdenv.ExitPart)
	}
	if a.NoData {
		env.Notes([]string{"no data for " + cmdenv.Opt.At.Get(c)})
	}
	env.QueryWarnings(a.Warnings...)
	env.UnknownHosts(a)
	noteAge(env, c, a.Captured)
	return nil
}

// noteAge tells a person that a result does not describe this very minute. Cron would mail such a note.
func noteAge(env *cmdenv.Env, c *cli.Context, oldest fleet.Instant) {
	isOld := oldest != 0 && env.Now().Sub(time.Unix(0, oldest.Nanos())) >= time.Minute
	if isOld && env.OutTTY && env.ErrTTY && !cmdenv.Opt.At.IsSet(c) {
		env.Notes([]string{"the oldest data in this result was collected " + display.Ago(env.Now(), oldest)})
	}
}

// printSchema prints the tables, or the columns of the tables that the arguments name.
func printSchema(env *cmdenv.Env, c *cli.Context) error {
	if c.NArg() == 0 {
		return listTables(env, c)
	}
	return listColumns(env, c, c.Args().Slice())
}

func builtInTables() []inventoryspec.Type {
	return slices.Concat(query.FleetTables, inventoryspec.Types)
}

// allTables returns the built-in tables and the custom ones, for which it contacts the fleet.
// With an error, it still returns the built-in ones.
func allTables(env *cmdenv.Env, c *cli.Context) ([]inventoryspec.Type, error) {
	api, err := env.Connect(c)
	if err != nil {
		return builtInTables(), err
	}
	defer api.Close()
	return query.Tables(c.Context, api)
}

func listTables(env *cmdenv.Env, c *cli.Context) error {
	tables, err := allTables(env, c)
	if err != nil {
		env.Notes([]string{"custom inventory tables are not shown: " + err.Error()})
	}

	return env.Print(c, cmdenv.Result{Value: tables, Names: query.TableNames(tables), Table: func(w io.Writer) {
		t := display.NewTable("TABLE", "ROWS", "TYPE")
		for _, typ := range tables {
			t.Add(typ.Table, typ.Help, typ.Name)
		}
		t.Write(w)
		fmt.Fprintln(w, "\nColumns: fleet query --schema application")
	}})
}

// listColumns prints the columns of the named tables. It contacts the fleet only for custom ones.
func listColumns(env *cmdenv.Env, c *cli.Context, named []string) error {
	tables := builtInTables()
	isCustom := func(name string) bool { return strings.HasPrefix(strings.ToLower(name), "custom") }
	if slices.ContainsFunc(named, isCustom) {
		var err error
		if tables, err = allTables(env, c); err != nil {
			return err
		}
	}

	types, err := query.FindTables(tables, named)
	if err != nil {
		return err
	}
	var names []string
	for _, typ := range types {
		for _, a := range typ.Attributes {
			names = append(names, a.Name)
		}
	}

	return env.Print(c, cmdenv.Result{Value: types, Names: names, Table: func(w io.Writer) {
		t := display.NewTable("TABLE", "COLUMN", "TYPE", "WHAT IT IS")
		for _, typ := range types {
			for _, a := range query.Columns(typ) {
				t.Add(typ.Table, a.Name, a.Kind.String(), a.Help)
			}
		}
		t.Write(w)
	}})
}
