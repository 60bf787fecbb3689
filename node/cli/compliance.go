package cli

import (
	"encoding/csv"
	"encoding/json"
	"fmt"
	"io"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/feature/events"
	"fleet/node/feature/patch"
	"fleet/node/fleet"
	"fleet/node/operator/compliance"
	"fleet/node/operator/definitions"
	"fleet/node/operator/patching"
	"fleet/node/spec/definition"
	"fleet/node/spec/nodeset"
	"fleet/raftfsm/entry"
)

var rules = &noun{
	typ: definition.RuleType, name: "rule", example: "old-openssl",
	columns: []string{"SEVERITY", "TITLE"},
	cells: func(v *fleet.DefinitionView) []string {
		r, _ := definition.ParseRule(v.Bytes()) // what can be read of it
		return []string{strings.ToLower(r.Severity), r.Title}
	},
	show: func(w io.Writer, v *fleet.DefinitionView) { fmt.Fprintln(w, "\n"+escape(v.Content)) },
}

func (e *env) ruleCommand() *cli.Command {
	return &cli.Command{
		Name: "rule", Aliases: []string{"rules"}, Category: categoryNouns, Usage: "manage compliance rules",
		Subcommands: append([]*cli.Command{leaf(&cli.Command{
			Name: "put", ArgsUsage: "FILE...", Usage: "create or update rules from SQL files",
			Description: `Runs each rule once, then stores it under the name of its file. The query must return
the non-compliant hosts in the column "node". Comments set the title and severity:

  -- title: OpenSSL has the fixed version
  -- severity: high
  SELECT node FROM application WHERE name = 'openssl' AND version < '3.0.17'

Severities are critical, high, medium, low, informational and unspecified.

Examples:
  fleet rule put old-openssl.sql
  fleet rule put - --name old-openssl < question.sql` + requestExits,
			Flags: flags([]cli.Flag{&cli.StringFlag{Name: "name", Usage: "rule `NAME`, instead of the file name (one file only)"}}, outputFlag(), clientFlags(), timeoutFlag()),
		}, 1, -1, e.rulePut)}, e.definitionVerbs(rules)...),
	}
}

func (e *env) rulePut(c *cli.Context) error {
	var items []client.Change
	for _, path := range c.Args().Slice() {
		name := c.String("name")
		switch {
		case name != "" && c.Args().Len() > 1:
			return usagef("--name requires a single file")
		case name == "" && path == "-":
			return usagef("--name is required to read a rule from stdin")
		case name == "":
			name = strings.TrimSuffix(filepath.Base(path), filepath.Ext(path))
		}
		b, err := e.readInput(path, entry.MaxDocument)
		if err != nil {
			return err
		}
		if err := definitions.Check(rules.typ, name, b, nil); err != nil {
			return fmt.Errorf("%s: %w", path, err)
		}
		items = append(items, definitions.NewVersion(name, b, nil))
	}
	api, err := e.connect(c)
	if err != nil {
		return err
	}
	defer api.Close()
	found := map[string]string{}
	for _, i := range items {
		s, err := compliance.Judge(c.Context, api, "", i.Name, i.Content)
		if err != nil {
			return fmt.Errorf("%s: %w", i.Name, err)
		}
		e.ruleWarnings(s)
		found[i.Name] = fmt.Sprintf("%s not compliant, %d unknown", count(len(s.NonCompliant), "host"), len(s.Unknown))
	}
	done, err := definitions.Put(c.Context, api, rules.typ, items, nil)
	if err != nil {
		return err
	}
	e.warnOfPinnedPuts(c, api, rules.typ, done)
	return e.printPut(c, done, func(name string) string { return found[name] })
}

func (e *env) complianceCommand() *cli.Command {
	return leaf(&cli.Command{
		Name: "compliance", Category: categoryDaily, Usage: "check hosts against compliance rules",
		Description: `Checks every host against the rules (see "fleet rule --help"). A host without current
data is unknown, unless its last report already violates the rule. --at applies the
current rules to the data of a past day.

Each association (see "fleet state --help") appears as the rule state:NAME. Hosts that are
in sync or corrected comply, and those that failed or drifted do not. Offline hosts are
unknown. Recurring drift is reported on stderr.

Examples:
  fleet compliance
  fleet compliance --patches --strict
  fleet compliance --evidence --at 2026-11-30 -o csv
  fleet compliance --patches --asff --aws-account 111122223333 --aws-region eu-west-1

Exit codes: 0 no violations, 1 request failed or no data for --at, 2 some hosts are
non-compliant (or unknown, with --strict), 3 no quorum, 4 permission denied,
64 usage error`,
		Flags: flags([]cli.Flag{
			e.atFlag(),
			&cli.BoolFlag{Name: "evidence", Usage: "list every host for every rule, with capture times, reasons and offending rows"},
			&cli.BoolFlag{Name: "patches", Usage: "include each host's patch status as the rule fleet:patches"},
			maxAgeFlag(),
			&cli.BoolFlag{Name: "strict", Usage: "exit with code 2 if any host is unknown"},
		}, asffFlags(), rowsFlag(), staleFlag(), clientFlags(), timeoutFlag()),
	}, 0, 0, func(c *cli.Context) error {
		account, err := asffAccount(c)
		if err != nil {
			return err
		}
		return e.connected(func(c *cli.Context, api *client.Client) error { return e.compliance(c, api, account) })(c)
	})
}

func (e *env) compliance(c *cli.Context, api *client.Client, account events.Account) error {
	if err := compliance.RequireHosts(c.Context, api); err != nil {
		return err
	}
	if api.Limited() {
		e.noteHidden(c, api)
	}
	var list []*compliance.Standing
	if c.Bool("patches") {
		age, err := durationFlag(c, "max-age")
		if err != nil {
			return err
		}
		s, err := compliance.Patches(c.Context, api, c.String("at"), e.now(), patching.MaxAge{Duration: age, Text: c.String("max-age")})
		if err != nil {
			return err
		}
		list = append(list, s)
	} else if c.IsSet("max-age") {
		return usagef("--max-age requires --patches")
	}
	stored, err := compliance.Evaluate(c.Context, api, c.String("at"))
	if err != nil {
		return err
	}
	return e.printCompliance(c, slices.Concat(list, stored), account)
}

// ruleWarnings prints a rule's problem and warnings to stderr.
func (e *env) ruleWarnings(s *compliance.Standing) {
	for _, text := range append([]string{s.Problem}, s.Warnings...) {
		if text != "" {
			e.queryWarnings(s.Rule + ": " + text)
		}
	}
}

// printCompliance prints the standings and returns the exit status.
func (e *env) printCompliance(c *cli.Context, list []*compliance.Standing, account events.Account) (err error) {
	for _, s := range list {
		e.ruleWarnings(s)
	}
	r := compliance.NewReport(list)
	switch asCSV := c.String("output") == formCSV; {
	case c.Bool("asff"):
		err = e.printASFF(r, account)
	case c.Bool("evidence") && asCSV:
		err = evidenceCSV(e.out, r.Evidence(c.String("at"), e.now()))
	case c.Bool("evidence"):
		x := r.Evidence(c.String("at"), e.now())
		err = e.print(c, result{value: x, names: r.Hosts, table: func(w io.Writer) { evidenceTable(w, x) }})
	case asCSV:
		rows := [][]string{{"host", "rule", "severity", "title", "status"}}
		for _, s := range r.Rules {
			for _, host := range s.NonCompliant {
				rows = append(rows, []string{host, s.Rule, s.Severity, s.Title, patching.NonCompliant})
			}
			for _, host := range s.Unknown {
				rows = append(rows, []string{host, s.Rule, s.Severity, s.Title, patching.Unknown})
			}
		}
		err = writeRows(csv.NewWriter(e.out), rows)
	default:
		err = e.print(c, result{value: r, names: r.Hosts, table: func(w io.Writer) { complianceTable(w, r) }})
	}
	switch {
	case err != nil:
		return err
	case len(list) == 0:
		e.notes([]string{"no rules are defined; to add one, see: fleet rule put --help"})
	case r.Failed:
		return exitError(ExitFailed)
	case len(r.Hosts) > 0, r.Unknown && c.Bool("strict"):
		return exitError(ExitSome)
	}
	return nil
}

func complianceTable(w io.Writer, r *compliance.Report) {
	t := newTable("RULE", "SEVERITY", "COMPLIANT", "NOT", "UNKNOWN", "TITLE")
	for _, s := range r.Rules {
		if s.Problem != "" {
			t.add(s.Rule, strings.ToLower(s.Severity), "?", "?", "?", "cannot be asked: "+s.Problem)
			continue
		}
		t.add(s.Rule, strings.ToLower(s.Severity), fmt.Sprint(s.Compliant), fmt.Sprint(len(s.NonCompliant)), fmt.Sprint(len(s.Unknown)), s.Title)
	}
	t.write(w)
	if len(r.Hosts) == 0 {
		return
	}
	// Hosts that break the same rules are one line.
	fmt.Fprintln(w)
	var order []string
	same := map[string][]string{}
	for _, host := range r.Hosts {
		key := strings.Join(r.Broken[host], " ")
		if same[key] == nil {
			order = append(order, key)
		}
		same[key] = append(same[key], host)
	}
	t = newTable("HOSTS", "DO NOT COMPLY WITH")
	for _, key := range order {
		t.add(nodeset.Fold(same[key]), key)
	}
	t.write(w)
}

// evidenceCSV writes a record per offending row, because all of a host's rows may not fit
// into one spreadsheet cell. A host without such rows has one record.
func evidenceCSV(w io.Writer, x compliance.Evidence) error {
	records := [][]string{{"host", "rule", "severity", "title", "status", "host_id", "rule_version", "reason", "captured", "as_of", "generated", "row"}}
	for _, r := range x.Rules {
		for _, h := range r.Hosts {
			cells := make([]string, max(1, len(h.Rows)))
			for i, row := range h.Rows {
				b, err := json.Marshal(row)
				if err != nil {
					return err
				}
				cells[i] = escapeJSON(string(b))
			}
			for _, cell := range cells {
				records = append(records, []string{
					h.Name, r.Rule, r.Severity, r.Title, h.Status, string(h.ID), fmt.Sprint(r.Version), h.Reason, evidenceTime(h.Captured), x.AsOf, x.Generated, cell,
				})
			}
		}
	}
	return writeRows(csv.NewWriter(w), records)
}

func evidenceTable(w io.Writer, x compliance.Evidence) {
	fmt.Fprintf(w, "Evidence as of %s, generated %s\n\n", x.AsOf, x.Generated)
	t := newTable("RULE", "VERSION", "HOST", "ID", "STATUS", "CAPTURED", "ROWS", "REASON")
	for _, r := range x.Rules {
		for _, h := range r.Hosts {
			t.add(r.Rule, fmt.Sprint(r.Version), h.Name, string(h.ID), h.Status, evidenceTime(h.Captured), fmt.Sprint(len(h.Rows)), h.Reason)
		}
	}
	t.write(w)
}

func evidenceTime(t time.Time) string {
	if t.IsZero() {
		return ""
	}
	return t.UTC().Format(time.RFC3339)
}

// writeCSV writes the patch state for auditors, one record per host. Counts that are not known are empty.
func (p *patchView) writeCSV() error {
	header := []string{
		"as_of", "host", "host_id", "status", "reason", "patch_group", "system", "baseline", "scanned", "scan_age_hours", "missing", "failed", "critical",
		"patches", "pending_updates", "security_waiting", "security_rejected", "security_pinned", "security_not_approved",
	}
	rows, asOf := [][]string{header}, p.AsOf()
	for _, h := range p.Sorted() {
		row := []string{asOf.UTC().Format(time.RFC3339), h.Name, string(h.InstanceId), h.Verdict(), h.Explain(), h.PatchGroup}
		numbers := func(all ...int) {
			for _, n := range all {
				row = append(row, strconv.Itoa(n))
			}
		}
		if r := h.Report; r != nil && r.Product != "" {
			var names []string
			critical := 0
			for _, one := range patching.Offending(r) {
				if names = append(names, one.Name+"="+firstOf(one.Offered, one.Version)); one.Critical() {
					critical++
				}
			}
			row = append(row, r.Product, r.Baseline, r.Ended.Format(time.RFC3339))
			numbers(max(0, int(asOf.Sub(r.Ended).Hours())), r.Counts[patch.Missing], r.Counts[patch.Failed], critical)
			if row = append(row, strings.Join(names, " ")); !r.Legacy() {
				numbers(r.Pending, r.Security.Waiting, r.Security.Rejected, r.Security.Pinned, r.Security.Unapproved)
			}
		}
		rows = append(rows, append(row, make([]string, len(header)-len(row))...))
	}
	return writeRows(csv.NewWriter(p.out), rows)
}
