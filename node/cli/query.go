package cli

import (
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"fleet/node/feature/inventory"
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/query"
)

func (e *env) queryCommand() *cli.Command {
	return leaf(&cli.Command{
		Name: "query", Category: categoryDaily, ArgsUsage: "SQL", Usage: "query the inventory with SQL",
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
  fleet query - < question.sql` + requestExits,
		Flags: flags([]cli.Flag{
			&cli.BoolFlag{Name: "schema", Usage: "list the tables, or the columns of the given table"},
			e.atFlag(),
			&cli.IntFlag{Name: "limit", Usage: "print at most `N` rows (default 10000)"},
		}, rowsFlag(), staleFlag(), clientFlags(), timeoutFlag()),
	}, 0, -1, formChecked(e.query))
}

// atFlag takes a day as people type it, and holds it as the API wants it.
func (e *env) atFlag() cli.Flag {
	return &cli.StringFlag{Name: "at", Usage: "use the data as of the end of a past `DATE`: 2026-11-30, yesterday (UTC)",
		Action: func(c *cli.Context, _ string) error {
			day, err := query.ParseDay("at", c.String("at"), e.now())
			if err != nil {
				return err
			}
			return c.Set("at", day)
		}}
}

func (e *env) query(c *cli.Context) error {
	if c.Bool("schema") {
		return e.schema(c)
	}
	sql := strings.Join(c.Args().Slice(), " ")
	if sql == "-" {
		b, err := e.readInput("-", 64<<10)
		if err != nil {
			return err
		}
		sql = string(b)
	}
	if strings.TrimSpace(sql) == "" {
		return usagef("fleet query requires an SQL query").WithHint(`fleet query "SELECT node, version FROM application WHERE name = 'bash'"`)
	}
	return e.askAndPrint(c, sql, query.Advice(sql)...)
}

// askAndPrint runs a query and prints its result, after the notes.
func (e *env) askAndPrint(c *cli.Context, sql string, notes ...string) error {
	api, err := e.connect(c)
	if err != nil {
		return err
	}
	defer api.Close()
	a, err := query.Ask(c.Context, api, fleet.QueryInventoryRequest{Query: sql, At: c.String("at"), MaxRows: c.Int("limit")})
	if err != nil {
		return err
	}
	e.notes(notes)
	return e.printRows(c, a)
}

// printRows prints an answer, and on the standard error how far it goes.
func (e *env) printRows(c *cli.Context, a *fleet.QueryInventoryResult) error {
	cells, names := query.Texts(a), make([]string, len(a.Rows))
	for i, row := range cells {
		if len(row) > 0 {
			names[i] = row[0]
		}
	}
	if c.String("output") == formCSV {
		if err := query.WriteCSV(e.out, a); err != nil {
			return err
		}
	} else if err := e.print(c, result{value: a, names: slices.Compact(names), table: func(w io.Writer) {
		t := &table{}
		t.add(operator.Map(a.Columns, strings.ToUpper)...)
		for _, row := range cells {
			t.add(row...)
		}
		t.write(w)
	}}); err != nil {
		return err
	}
	if a.More {
		e.notes([]string{fmt.Sprintf("result truncated to %d rows: narrow the query or raise --limit", len(a.Rows))})
	}
	if a.NoData {
		e.notes([]string{"no data for " + c.String("at")})
	}
	e.queryWarnings(a.Warnings...)
	e.unknownHosts(a)
	return nil
}

func (e *env) queryWarnings(all ...string) {
	for _, text := range all {
		fmt.Fprintf(e.err, "warning: %s\n", escapeCell(text))
	}
}

// unknownHosts says of which hosts nothing fresh is known.
func (e *env) unknownHosts(a *fleet.QueryInventoryResult) {
	e.notes(query.UnknownNotes(a, e.now()))
}

// rowsFlag is outputFlag for rows that spreadsheets can have too.
func rowsFlag() []cli.Flag {
	return []cli.Flag{&cli.StringFlag{Name: "output", Aliases: []string{"o"}, Value: formTable,
		Usage: "output `FORM`: table, csv, json, yaml or name (default table)"}}
}

// schema prints the tables, or the columns of some. Only tables that users made up are
// asked for.
func (e *env) schema(c *cli.Context) error {
	named := c.Args().Slice()
	tables := slices.Concat(query.FleetTables, inventory.Types)
	if len(named) == 0 || slices.ContainsFunc(named, func(name string) bool { return strings.HasPrefix(strings.ToLower(name), "custom") }) {
		api, err := e.connect(c)
		if err == nil {
			defer api.Close()
			tables, err = query.Tables(c.Context, api)
		}
		if err != nil && len(named) > 0 {
			return err
		}
		if err != nil {
			e.notes([]string{"custom inventory tables are not shown: " + err.Error()})
		}
	}
	if len(named) == 0 {
		return e.print(c, result{value: tables, names: query.TableNames(tables), table: func(w io.Writer) {
			t := newTable("TABLE", "ROWS", "TYPE")
			for _, typ := range tables {
				t.add(typ.Table, typ.Help, typ.Name)
			}
			t.write(w)
			fmt.Fprintln(w, "\nColumns: fleet query --schema application")
		}})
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
	return e.print(c, result{value: types, names: names, table: func(w io.Writer) {
		t := newTable("TABLE", "COLUMN", "TYPE", "WHAT IT IS")
		for _, typ := range types {
			for _, a := range query.Columns(typ) {
				t.add(typ.Table, a.Name, a.Kind.String(), a.Help)
			}
		}
		t.write(w)
	}})
}
