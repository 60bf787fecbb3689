package cli

import (
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/feature/inventory"
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/query"
	"fleet/node/operator/targets"
	"fleet/node/spec/nodeset"
)

func (e *env) inventoryCommand() *cli.Command {
	read := func() []cli.Flag { return flags(rowsFlag(), staleFlag(), clientFlags(), timeoutFlag()) }
	return &cli.Command{
		Name: "inventory", Aliases: []string{"inv"}, Category: categoryNouns, Usage: "what hosts have, without SQL",
		Subcommands: []*cli.Command{
			leaf(&cli.Command{
				Name: "package", Aliases: []string{"packages"}, ArgsUsage: "NAME...", Usage: "show which hosts have a package, in which version",
				Description: `A * in a NAME is any text.

Examples:
  fleet inventory package openssl
  fleet inventory package 'linux-image-*' -o csv` + queryExits,
				Flags: flags([]cli.Flag{e.atFlag()}, read()),
			}, 1, -1, e.inventoryPackage),
			leaf(&cli.Command{
				Name: "show", ArgsUsage: "HOST", Usage: "show what a host has",
				Description: `Without --type it is all but packages, files and patches, of which there are many.
The session policy is shown only with --type session_policy.

Examples:
  fleet inventory show web1
  fleet inventory show web1 --type network --type port` + queryExits,
				Flags: flags([]cli.Flag{typeFlag(), e.atFlag()}, outputFlag(), staleFlag(), clientFlags(), timeoutFlag()),
			}, 1, 1, e.connected(e.inventoryShow)),
			leaf(&cli.Command{
				Name: "diff", ArgsUsage: "HOST [HOST]", Usage: "show how two hosts differ, or one from what it was",
				Description: `Times, sizes and what else is never the same are left out.

Examples:
  fleet inventory diff web1 web2
  fleet inventory diff web1 --since 7d
  fleet inventory diff web1 --since 2026-11-30 --type application` + queryExits,
				Flags: flags([]cli.Flag{typeFlag(), &cli.StringFlag{Name: "since", Usage: "compare with the end of that day: a `DATE`, or days and weeks ago, 7d, 2w; or with hours ago, 1h"}},
					rowsFlag(), staleFlag(), clientFlags(), timeoutFlag()),
			}, 1, 2, e.inventoryDiff),
			leaf(&cli.Command{
				Name: "outliers", Usage: "show packages in which few hosts differ from most",
				Description: `Of hosts that should be alike: packages, or versions of them, that only a minority
has, and those that a minority lacks.

Example:
  fleet inventory outliers --label role=web` + queryExits,
				Flags: flags([]cli.Flag{&cli.StringSliceFlag{Name: "label", Aliases: []string{"l"},
					Usage: "compare hosts with the label `KEY=VALUE`; KEY=A,B is either; repeated, all must hold"}}, read()),
			}, 0, 0, e.inventoryOutliers),
			leaf(&cli.Command{
				Name: "collect", ArgsUsage: "[HOST...]", Usage: "have hosts look anew at what they have",
				Description: `Hosts look by themselves every ten minutes, and within seconds of a change to their
packages. With no HOST all are asked. What they found is known when the command ends.

Examples:
  fleet inventory collect
  fleet inventory collect web[1-20]

Exit codes: 0 done, 1 the request failed, 2 some hosts did not tell all, 3 no quorum,
4 not allowed, 64 usage`,
				Flags: flags(outputFlag(), clientFlags(), timeoutFlag()),
			}, 0, -1, e.connected(e.inventoryCollect)),
			leaf(&cli.Command{
				Name: "ansible", Usage: "be an inventory of Ansible",
				Description: `Labels are groups: role=web is role_web. Ansible reaches the hosts through fleet,
without a key on them, once fleet ssh-config >> ~/.ssh/config has told ssh how. Make
an executable file of two lines, and give it to Ansible with -i:

  #!/bin/sh
  exec fleet inventory ansible "$@"

Example:
  fleet inventory ansible --list` + queryExits,
				Flags: flags([]cli.Flag{&cli.BoolFlag{Name: "list", Usage: "print all groups and hosts"},
					&cli.StringFlag{Name: "host", Usage: "print the variables of the host `NAME`"}}, staleFlag(), clientFlags(), timeoutFlag()),
			}, 0, 0, e.inventoryAnsible),
		},
	}
}

func typeFlag() cli.Flag {
	return &cli.StringSliceFlag{Name: "type", Usage: "only this table, `NAME` as in fleet query --schema; may be repeated"}
}

func (e *env) askAndPrint(c *cli.Context, sql string) error {
	api, err := e.connect(c)
	if err != nil {
		return err
	}
	defer api.Close()
	a, err := ask(c, api, sql)
	if err != nil {
		return err
	}
	return e.printRows(c, a)
}

func (e *env) inventoryPackage(c *cli.Context) error {
	var names []string
	for _, name := range c.Args().Slice() {
		if strings.Contains(name, "*") {
			like := strings.NewReplacer(`\`, `\\`, "%", `\%`, "_", `\_`, "*", "%").Replace(name)
			names = append(names, "name LIKE "+query.Literal(like)+` ESCAPE '\'`)
		} else {
			names = append(names, "name = "+query.Literal(name))
		}
	}
	return e.askAndPrint(c, "SELECT node, name AS package, FullVersion AS version, Architecture AS architecture FROM application WHERE "+
		strings.Join(names, " OR ")+" ORDER BY name, FullVersion, node")
}

// differing are the columns by which hosts are compared: those that say which row it
// is, a nil, and those that say how it is.
var differing = map[string][2][]string{
	"instance":    {{"PlatformName"}, {"PlatformVersion", "AgentVersion", "TimeZone"}},
	"application": {{"Name", "Architecture"}, {"FullVersion"}},
	"kernel":      {{"Running"}, {"Release"}},
	"service":     {{"Name"}, {"Status", "StartType"}},
	"port":        {{"Protocol", "Address", "Port"}, {"Program", "Owner"}},
	"mount":       {{"Path"}, {"FileSystem", "Options"}},
	"user":        {{"Name"}, {"UID", "Shell", "Groups", "Password"}},
	"certificate": {{"Path", "Subject"}, {"Fingerprint"}},
	"timer":       {{"Name"}, {"Schedule", "Command", "Enabled"}},
	"file":        {{"Path"}, {"SHA256", "Mode", "Owner"}},
	"patch":       {{"Title"}, {"State"}},
}

// tablesOf are those of the tables that --type names, or those for which fits holds.
func tablesOf(c *cli.Context, tables []inventory.Type, fits func(name string) bool) ([]inventory.Type, error) {
	var all []inventory.Type
	for _, name := range c.StringSlice("type") {
		t, err := findTable(tables, name)
		if err != nil {
			return nil, err
		}
		all = append(all, t)
	}
	if len(all) == 0 {
		all = slices.DeleteFunc(slices.Clone(tables), func(t inventory.Type) bool { return !fits(t.Table) })
	}
	return all, nil
}

// findHost finds the one host of a name or ID.
func findHost(c *cli.Context, api *client.Client, word string) (*fleet.NodeView, error) {
	nodes, err := nodesOf(c, api, []string{word})
	if err != nil {
		return nil, err
	}
	if len(nodes) != 1 {
		return nil, usagef("%s is %s: name one", word, count(len(nodes), "host"))
	}
	return &nodes[0], nil
}

func (e *env) inventoryShow(c *cli.Context, api *client.Client) error {
	host, err := findHost(c, api, c.Args().First())
	if err != nil {
		return err
	}
	custom, err := customTables(c, api, host.InstanceId)
	if err != nil {
		return err
	}
	tables, err := tablesOf(c, slices.Concat(inventory.Types, custom), func(name string) bool {
		return !slices.Contains([]string{"application", "file", "patch", "patch_summary", "patch_change", "service", "session_policy"}, name)
	})
	if err != nil {
		return err
	}
	type part struct {
		Type string              `json:"Type"`
		Rows []map[string]string `json:"Rows"`
	}
	parts := []part{}
	var last *fleet.QueryInventoryResult
	for _, t := range tables {
		a, err := ask(c, api, "SELECT * FROM "+t.Table+" WHERE node_id = "+query.Literal(string(host.InstanceId)))
		if err != nil {
			return err
		}
		if slices.ContainsFunc(a.Unknown, func(u fleet.UnknownFacts) bool { return u.InstanceId == host.InstanceId && u.Problem == "" }) {
			last = a
		}
		p := part{Type: t.Name, Rows: []map[string]string{}}
		for _, row := range a.Rows {
			values := map[string]string{}
			for i, v := range row {
				if text := operator.CellText(v); text != "" && i > 0 && i < len(row)-2 {
					values[a.Columns[i]] = text
				}
			}
			p.Rows = append(p.Rows, values)
		}
		parts = append(parts, p)
	}
	err = e.print(c, result{value: parts, names: []string{host.Name}, table: func(w io.Writer) {
		for i, p := range parts {
			if len(p.Rows) == 0 {
				continue
			}
			fmt.Fprintln(w, e.paint(e.outTTY, bold, tables[i].Table))
			if len(p.Rows) == 1 {
				var pairs []string
				for _, a := range tables[i].Attributes {
					pairs = append(pairs, "  "+a.Name, p.Rows[0][a.Name])
				}
				properties(w, pairs...)
				fmt.Fprintln(w)
				continue
			}
			var used []string
			for _, a := range tables[i].Attributes {
				if slices.ContainsFunc(p.Rows, func(r map[string]string) bool { return r[a.Name] != "" }) {
					used = append(used, a.Name)
				}
			}
			t := newTable(append([]string{" "}, used...)...)
			for _, row := range p.Rows {
				cells := []string{" "}
				for _, name := range used {
					cells = append(cells, row[name])
				}
				t.add(cells...)
			}
			t.write(w)
			fmt.Fprintln(w)
		}
	}})
	if err == nil {
		err = e.untold(c, api, host, tables)
	}
	if err == nil && last != nil {
		last.Unknown = slices.DeleteFunc(last.Unknown, func(u fleet.UnknownFacts) bool { return u.InstanceId != host.InstanceId })
		last.Hosts = 1
		e.unknownHosts(last)
	}
	return err
}

// untold says on the standard error what a host could not tell: of the tables that were
// named, or of all.
func (e *env) untold(c *cli.Context, api *client.Client, host *fleet.NodeView, tables []inventory.Type) error {
	if c.IsSet("at") {
		return nil // a report is about the present
	}
	var a fleet.QueryInventoryResult
	err := api.Call(c.Context, "QueryInventory", fleet.QueryInventoryRequest{
		Query: "SELECT type, problem FROM report WHERE problem <> '' AND problem NOT LIKE 'not supported%' AND node_id = " + query.Literal(string(host.InstanceId)),
	}, &a)
	for _, row := range a.Rows {
		typ := operator.CellText(row[0])
		if !c.IsSet("type") || slices.ContainsFunc(tables, func(t inventory.Type) bool { return t.Name == typ }) {
			e.notes([]string{fmt.Sprintf("%s cannot tell %s: %s", host.Name, typ, operator.CellText(row[1]))})
		}
	}
	return err
}

func (e *env) inventoryDiff(c *cli.Context) error {
	since, err := dayFlag(c, "since", e.now())
	if err != nil {
		return err
	}
	if (since == "") == (c.Args().Len() == 1) {
		return usagef("compare with what?").WithHint("with another host: fleet inventory diff web1 web2; with what it was: fleet inventory diff web1 --since 7d")
	}
	tables, err := tablesOf(c, inventory.Types, func(name string) bool { _, ok := differing[name]; return ok && name != "file" && name != "patch" })
	if err != nil {
		return err
	}
	api, err := e.connect(c)
	if err != nil {
		return err
	}
	defer api.Close()
	a, err := findHost(c, api, c.Args().First())
	if err != nil {
		return err
	}
	past, err := e.diffBase(c, api, since)
	if err != nil {
		return err
	}
	since = cmp.Or(past.At, since)
	b := a
	columns := []string{"table", "what", since, a.Name}
	if since == "" {
		if b, err = findHost(c, api, c.Args().Get(1)); err != nil {
			return err
		}
		columns = []string{"table", "what", a.Name, b.Name}
	}
	out := &fleet.QueryInventoryResult{Columns: columns, Rows: [][]any{}, Unknown: []fleet.UnknownFacts{}, Hosts: c.Args().Len()}
	known := false // whether the left side has anything at all
	for _, t := range tables {
		by, ok := differing[t.Table]
		if !ok {
			return usagef("hosts are not compared by %s", t.Table)
		}
		left, err := rowsBy(c, api, t.Table, by, a.InstanceId, past, out)
		if err != nil {
			return err
		}
		right, err := rowsBy(c, api, t.Table, by, b.InstanceId, fleet.QueryInventoryRequest{}, out)
		if err != nil {
			return err
		}
		known = known || len(left) > 0 || past.Rewind != 0 && len(right) > 0
		var keys []string
		for key := range left {
			keys = append(keys, key)
		}
		for key := range right {
			if _, both := left[key]; !both {
				keys = append(keys, key)
			}
		}
		slices.SortFunc(keys, nodeset.Compare)
		for _, key := range keys {
			if left[key] != right[key] {
				out.Rows = append(out.Rows, []any{t.Table, key, left[key], right[key]})
			}
		}
	}
	if since != "" && !known {
		return fleet.Errorf(fleet.NotFound, "nothing is known of what %s had on %s", a.Name, since).WithHint("name a later day: --since DATE")
	}
	return e.printRows(c, out)
}

// diffBase selects the state that --since names. For a time within a day, the end of
// that day would hide the changes that the user asked for.
func (e *env) diffBase(c *cli.Context, api *client.Client, day string) (fleet.QueryInventoryRequest, error) {
	text, now := c.String("since"), e.now().UTC()
	if _, err := time.ParseDuration(text); err != nil && !strings.Contains(text, ":") && day != now.Format(time.DateOnly) {
		return fleet.QueryInventoryRequest{At: day}, nil
	}
	at, err := parseWhen("since", text, now, false)
	if err != nil {
		return fleet.QueryInventoryRequest{}, err
	}
	req := fleet.QueryInventoryRequest{Query: "SELECT 1", Rewind: fleet.InstantOf(at.UnixNano())}
	if err := api.Call(c.Context, "QueryInventory", req, new(fleet.QueryInventoryResult)); !query.Rejected(err) {
		return req, err
	}
	day = at.UTC().AddDate(0, 0, -1).Format(time.DateOnly)
	e.notes([]string{"only daily history is available for that time: comparing with the end of " + day + " (UTC)"})
	return fleet.QueryInventoryRequest{At: day}, nil
}

// rowsBy is what a host has in a table: how it is, by which it is.
func rowsBy(c *cli.Context, api *client.Client, table string, by [2][]string, host fleet.NodeID, req fleet.QueryInventoryRequest, all *fleet.QueryInventoryResult) (map[string]string, error) {
	var a fleet.QueryInventoryResult
	req.MaxRows = 100_000
	req.Query = "SELECT " + strings.Join(slices.Concat(by[0], by[1]), ", ") + " FROM " + table + " WHERE node_id = " + query.Literal(string(host)) + " ORDER BY 1, 2"
	if err := api.Call(c.Context, "QueryInventory", req, &a); err != nil {
		return nil, err
	}
	for _, u := range a.Unknown {
		if u.InstanceId == host && !slices.ContainsFunc(all.Unknown, func(o fleet.UnknownFacts) bool { return o.InstanceId == host }) {
			all.Unknown = append(all.Unknown, u)
		}
	}
	rows := map[string]string{}
	for _, row := range a.Rows {
		var texts []string
		for _, v := range row {
			texts = append(texts, operator.CellText(v))
		}
		n := len(by[0])
		key, is := strings.TrimSpace(strings.Join(texts[:n], " ")), strings.TrimSpace(strings.Join(texts[n:], " "))
		if is == "" {
			is = "yes"
		}
		if rows[key] != "" {
			is = rows[key] + ", " + is
		}
		rows[key] = is
	}
	return rows, nil
}

func (e *env) inventoryOutliers(c *cli.Context) error {
	labels, without, err := labelFilters(c)
	if err != nil {
		return err
	}
	chosen := "1"
	for _, l := range labels {
		chosen += " AND " + labelSQL(l)
	}
	for _, l := range without {
		chosen += " AND NOT coalesce(" + labelSQL(l) + ", 0)"
	}
	return e.askAndPrint(c, `WITH chosen AS MATERIALIZED (SELECT node, node_id FROM node WHERE `+chosen+`),
has AS MATERIALIZED (SELECT DISTINCT node, node_id, Name AS name, FullVersion AS version FROM application WHERE node_id IN (SELECT node_id FROM chosen)),
told AS MATERIALIZED (SELECT DISTINCT node, node_id FROM has),
most AS (SELECT name, version, count(*) AS hosts FROM has GROUP BY 1, 2),
usual AS MATERIALIZED (SELECT name, group_concat(version, ', ') AS version FROM most WHERE hosts * 2 > (SELECT count(*) FROM told) GROUP BY 1)
SELECT h.node AS node, h.name AS package, h.version AS version, coalesce(u.version, '') AS "most have"
FROM has h JOIN most m ON m.name = h.name AND m.version = h.version LEFT JOIN usual u ON u.name = h.name
WHERE m.hosts * 2 < (SELECT count(*) FROM told)
UNION ALL
SELECT t.node, u.name, '', u.version FROM usual u CROSS JOIN told t WHERE NOT EXISTS (SELECT 1 FROM has h WHERE h.node_id = t.node_id AND h.name = u.name)
ORDER BY 1, 2, 3`)
}

// labelSQL is a filter of labels in SQL.
func labelSQL(l fleet.LabelFilter) string {
	value := `(labels->>` + query.Literal(`$."`+l.Key+`"`) + `)`
	if len(l.Values) == 0 {
		return value + " IS NOT NULL"
	}
	var values []string
	for _, v := range l.Values {
		values = append(values, query.Literal(v))
	}
	return value + " IN (" + strings.Join(values, ", ") + ")"
}

// collectAtOnce is how many hosts one request asks to look anew.
const collectAtOnce = 100

func (e *env) inventoryCollect(c *cli.Context, api *client.Client) (err error) {
	var nodes []fleet.NodeView
	if c.Args().Present() {
		nodes, err = nodesOf(c, api, c.Args().Slice())
	} else {
		nodes, err = targets.Describe(c.Context, api, fleet.DescribeNodesRequest{Brief: true})
	}
	if err != nil {
		return err
	}
	all := fleet.CollectInventoryResult{Nodes: []fleet.CollectedInventory{}}
	for some := range slices.Chunk(nodes, collectAtOnce) {
		var req fleet.CollectInventoryRequest
		for _, n := range some {
			req.InstanceIds = append(req.InstanceIds, n.InstanceId)
		}
		var part fleet.CollectInventoryResult
		if err := api.Call(c.Context, "CollectInventory", req, &part); err != nil {
			return err
		}
		all.Nodes = append(all.Nodes, part.Nodes...)
	}
	var told []string
	hosts := map[string][]string{} // by what stands beside them
	for _, n := range all.Nodes {
		outcome := "collected"
		if n.Problem != "" {
			outcome = n.Problem
		} else {
			told = append(told, n.Name)
		}
		hosts[outcome] = append(hosts[outcome], n.Name)
	}
	err = e.print(c, result{value: all, names: told, table: func(w io.Writer) {
		t := newTable("HOSTS", "INVENTORY")
		for _, outcome := range slices.Sorted(maps.Keys(hosts)) {
			t.add(nodeset.Fold(hosts[outcome]), outcome)
		}
		t.write(w)
	}})
	if err == nil && len(told) < len(all.Nodes) {
		return exitError(ExitSome)
	}
	return err
}

func (e *env) inventoryAnsible(c *cli.Context) error {
	if c.Bool("list") == (c.String("host") != "") {
		return usagef("--list or --host NAME?").WithHint("Ansible gives one of them itself: ansible -i FILE all -m ping")
	}
	api, err := e.connect(c)
	if err != nil {
		return err
	}
	defer api.Close()
	nodes, err := targets.Describe(c.Context, api, fleet.DescribeNodesRequest{Brief: true})
	if err != nil {
		return err
	}
	cred, _, err := e.credential(c)
	if err != nil {
		return err
	}
	type vars map[string]any
	of := func(n fleet.NodeView, name string) vars {
		return vars{"ansible_host": name + "." + cred.Name, "fleet_id": n.InstanceId, "fleet_labels": n.Labels}
	}
	type group struct {
		Hosts []string `json:"hosts"`
	}
	all, byHost := map[string]any{}, map[string]vars{}
	groups := map[string]*group{"fleet": {Hosts: []string{}}}
	for _, n := range nodes {
		name := n.Name
		if _, twice := byHost[name]; twice {
			name = string(n.InstanceId)
		}
		byHost[name] = of(n, name)
		groups["fleet"].Hosts = append(groups["fleet"].Hosts, name)
		for k, v := range n.Labels {
			key := ansibleName(k + "_" + v)
			if groups[key] == nil {
				groups[key] = &group{}
			}
			groups[key].Hosts = append(groups[key].Hosts, name)
		}
	}
	if c.Bool("list") {
		e.warningLines(mergedGroups(nodes))
	}
	var answer any = all
	if host := c.String("host"); host != "" {
		v, ok := byHost[host]
		if !ok {
			return fleet.Errorf(fleet.NotFound, "there is no host %q", host)
		}
		answer = v
	}
	for name, g := range groups {
		slices.SortFunc(g.Hosts, nodeset.Compare)
		all[name] = g
	}
	all["_meta"] = map[string]any{"hostvars": byHost}
	b, err := json.MarshalIndent(answer, "", "  ")
	if err != nil {
		return err
	}
	_, err = fmt.Fprintln(e.out, escapeJSON(string(b)))
	return err
}

// ansibleName is text as names of groups may be.
func ansibleName(s string) string {
	return strings.Map(func(r rune) rune {
		if r >= 'a' && r <= 'z' || r >= 'A' && r <= 'Z' || r >= '0' && r <= '9' {
			return r
		}
		return '_'
	}, s)
}
