package querycmd

// This file implements "fleet inventory show", which prints the inventory tables of one host.

import (
	"fmt"
	"io"
	"slices"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/cli/cmdenv"
	"fleet/node/cli/display"
	"fleet/node/fleet"
	"fleet/node/operator/query"
)

func inventoryShow(env *cmdenv.Env, c *cli.Context, api *client.Client) error {
	host, err := findHost(c, api, c.Args().First())
	if err != nil {
		return err
	}
	inventory, err := query.OfHost(c.Context, api, host.InstanceId, opt.Type.Get(c), cmdenv.Opt.At.Get(c))
	if err != nil {
		return err
	}

	table := func(w io.Writer) { writeInventory(env, w, inventory) }
	if err := env.Print(c, cmdenv.Result{Value: inventory.Parts, Names: []string{host.Name}, Table: table}); err != nil {
		return err
	}

	if !cmdenv.Opt.At.IsSet(c) { // current problems do not apply to a past date
		notes, err := inventory.Problems(c.Context, api, host.Name)
		env.Notes(notes)
		if err != nil {
			return err
		}
	}
	env.UnknownHosts(&fleet.QueryInventoryResult{Unknown: inventory.Unknown, Hosts: 1})
	return nil
}

// writeInventory writes each table of a host that has rows, under a heading.
func writeInventory(env *cmdenv.Env, w io.Writer, inventory *query.Host) {
	for _, p := range inventory.Parts {
		if len(p.Rows) == 0 {
			continue
		}

		fmt.Fprintln(w, env.Paint(env.OutTTY, cmdenv.Bold, p.Schema.Table))
		var attributes []string
		for _, a := range p.Schema.Attributes {
			attributes = append(attributes, a.Name)
		}
		writeInventoryRows(w, attributes, p.Rows)
		fmt.Fprintln(w)
	}
}

// writeInventoryRows writes one row as properties, and several as a table without empty columns.
func writeInventoryRows(w io.Writer, attributes []string, rows []map[string]string) {
	if len(rows) == 1 {
		var pairs []string
		for _, name := range attributes {
			pairs = append(pairs, "  "+name, rows[0][name])
		}
		display.WriteProperties(w, pairs...)
		return
	}

	var used []string
	for _, name := range attributes {
		if slices.ContainsFunc(rows, func(r map[string]string) bool { return r[name] != "" }) {
			used = append(used, name)
		}
	}

	// The blank first column indents the table under its heading.
	t := display.NewTable(append([]string{" "}, used...)...)
	for _, row := range rows {
		cells := []string{" "}
		for _, name := range used {
			cells = append(cells, row[name])
		}
		t.Add(cells...)
	}
	t.Write(w)
}
