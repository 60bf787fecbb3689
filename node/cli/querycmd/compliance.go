package querycmd

import (
	"encoding/json"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/cli/cmdenv"
	"fleet/node/cli/defverbs"
	"fleet/node/cli/display"
	"fleet/node/operator/compliance"
	"fleet/node/operator/patching"
	"fleet/node/spec/findingspec"
	"fleet/node/spec/nodeset"
)

// This file implements "fleet compliance", which evaluates the rules on all hosts. It prints a
// summary, or evidence for auditors, or findings in the AWS Security Finding Format (ASFF).

// ComplianceCommand returns "fleet compliance".
func ComplianceCommand(env *cmdenv.Env) *cli.Command {
	return env.Leaf(&cli.Command{
		Name: "compliance", Category: cmdenv.CategoryDaily, Usage: "check hosts against compliance rules",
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
		Flags: cmdenv.Flags([]cli.Flag{
			cmdenv.AtFlag(env),
			opt.Evidence.Define("list every host for every rule, with capture times, reasons and offending rows"),
			opt.Patches.Define("include each host's patch status as the rule fleet:patches"),
			cmdenv.MaxAgeFlag(),
			opt.Strict.Define("exit with code 2 if any host is unknown"),
		}, asffFlags(), cmdenv.RowsFlag(), cmdenv.StaleFlag(), cmdenv.ClientFlags(), cmdenv.TimeoutFlag()),
	}, cmdenv.NoArgs, func(env *cmdenv.Env, c *cli.Context) error {
		account, err := asffAccount(c)
		if err != nil {
			return err
		}
		return env.WithClient(c, func(api *client.Client) error { return showCompliance(env, c, api, account) })
	})
}

func showCompliance(env *cmdenv.Env, c *cli.Context, api *client.Client, account findingspec.Account) error {
	if err := compliance.RequireHosts(c.Context, api); err != nil {
		return err
	}
	if api.Limited() {
		env.NoteHidden(c, api)
	}
	hidden, err := compliance.HiddenAssociations(c.Context, api)
	if err != nil {
		return err
	}
	env.Notes(hidden)

	if cmdenv.Opt.MaxAge.IsSet(c) && !opt.Patches.Get(c) {
		return cmdenv.Usagef("--max-age requires --patches")
	}

	// A Standing is the result of one rule on all hosts. The patch status counts as one more rule.
	day := cmdenv.Opt.At.Get(c)
	var list []*compliance.Standing
	if opt.Patches.Get(c) {
		age, err := cmdenv.Opt.MaxAge.Duration(c)
		if err != nil {
			return err
		}
		maxAge := patching.MaxAge{Duration: age, Text: cmdenv.Opt.MaxAge.Get(c)}
		patches, err := compliance.Patches(c.Context, api, day, env.Now(), maxAge)
		if err != nil {
			return err
		}
		list = append(list, patches)
	}

	stored, err := compliance.Evaluate(c.Context, api, day)
	if err != nil {
		return err
	}
	return printCompliance(env, c, slices.Concat(list, stored), account)
}

// printCompliance prints each rule's results and returns the exit status.
func printCompliance(env *cmdenv.Env, c *cli.Context, list []*compliance.Standing, account findingspec.Account) error {
	for _, s := range list {
		defverbs.PrintRuleWarnings(env, s)
	}

	r := compliance.NewReport(list)
	if err := printComplianceReport(env, c, r, account); err != nil {
		return err
	}
	noteAge(env, c, r.OldestPassingData())

	anyViolation := len(r.Hosts) > 0
	unknownFails := r.Unknown && opt.Strict.Get(c)
	switch {
	case len(list) == 0:
		env.Notes([]string{"no rules are defined; to add one, see: fleet rule put --help"})
	case r.Failed: // a rule could not be evaluated
		return cmdenv.ExitError(cmdenv.ExitFailed)
	case anyViolation || unknownFails:
		return cmdenv.ExitError(cmdenv.ExitSome)
	}
	return nil
}

// printComplianceReport prints a report in the format that the flags select.
func printComplianceReport(env *cmdenv.Env, c *cli.Context, r *compliance.Report, account findingspec.Account) error {
	if opt.ASFF.Get(c) {
		return printASFF(env, r, account)
	}

	asCSV := cmdenv.Opt.Output.Get(c) == cmdenv.FormCSV
	if opt.Evidence.Get(c) {
		evidence := r.Evidence(cmdenv.Opt.At.Get(c), env.Now())
		if asCSV {
			return evidenceCSV(env.Out, evidence)
		}
		table := func(w io.Writer) { writeEvidenceTable(w, evidence) }
		return env.Print(c, cmdenv.Result{Value: evidence, Names: r.Hosts, Table: table})
	}

	if asCSV {
		return complianceCSV(env.Out, r)
	}
	table := func(w io.Writer) { writeComplianceTable(w, r) }
	return env.Print(c, cmdenv.Result{Value: r, Names: r.Hosts, Table: table})
}

// complianceCSV writes a record per rule and host, except for hosts that comply.
func complianceCSV(w io.Writer, r *compliance.Report) error {
	rows := [][]string{{"host", "rule", "severity", "title", "status"}}
	for _, s := range r.Rules {
		for _, host := range s.NonCompliant {
			rows = append(rows, []string{host, s.Rule, s.Severity, s.Title, patching.NonCompliant})
		}
		for _, host := range s.Unknown {
			rows = append(rows, []string{host, s.Rule, s.Severity, s.Title, patching.Unknown})
		}
	}
	return cmdenv.WriteRows(w, rows)
}

func writeComplianceTable(w io.Writer, r *compliance.Report) {
	t := display.NewTable("RULE", "SEVERITY", "COMPLIANT", "NOT", "UNKNOWN", "TITLE")
	for _, s := range r.Rules {
		severity := strings.ToLower(s.Severity)
		if s.Problem != "" {
			t.Add(s.Rule, severity, "?", "?", "?", "cannot be asked: "+s.Problem)
			continue
		}
		t.Add(s.Rule, severity, fmt.Sprint(s.Compliant), fmt.Sprint(len(s.NonCompliant)), fmt.Sprint(len(s.Unknown)), s.Title)
	}
	t.Write(w)

	if len(r.Hosts) > 0 {
		fmt.Fprintln(w)
		writeViolations(w, r)
	}
}

// writeViolations lists the non-compliant hosts. Those that violate the same rules share a line.
func writeViolations(w io.Writer, r *compliance.Report) {
	var ruleLists []string // in the order of their first hosts
	hostsByRules := map[string][]string{}
	for _, host := range r.Hosts {
		violated := strings.Join(r.Broken[host], " ")
		if hostsByRules[violated] == nil {
			ruleLists = append(ruleLists, violated)
		}
		hostsByRules[violated] = append(hostsByRules[violated], host)
	}

	t := display.NewTable("HOSTS", "DO NOT COMPLY WITH")
	for _, violated := range ruleLists {
		t.Add(nodeset.Fold(hostsByRules[violated]), violated)
	}
	t.Write(w)
}

// evidenceCSV writes a record per offending row, because all of a host's rows may not fit
// into one spreadsheet cell. A host without such rows has one record.
func evidenceCSV(w io.Writer, x compliance.Evidence) error {
	records := [][]string{{
		"host", "rule", "severity", "title", "status", "host_id",
		"rule_version", "reason", "captured", "as_of", "generated", "row",
	}}
	for _, r := range x.Rules {
		for _, h := range r.Hosts {
			cells := make([]string, max(1, len(h.Rows)))
			for i, row := range h.Rows {
				b, err := json.Marshal(row)
				if err != nil {
					return err
				}
				cells[i] = display.EscapeJSON(string(b))
			}

			for _, cell := range cells {
				records = append(records, []string{
					h.Name, r.Rule, r.Severity, r.Title, h.Status, string(h.ID),
					fmt.Sprint(r.Version), h.Reason, evidenceTime(h.Captured), x.AsOf, x.Generated, cell,
				})
			}
		}
	}
	return cmdenv.WriteRows(w, records)
}

func writeEvidenceTable(w io.Writer, x compliance.Evidence) {
	fmt.Fprintf(w, "Evidence as of %s, generated %s\n\n", x.AsOf, x.Generated)
	t := display.NewTable("RULE", "VERSION", "HOST", "ID", "STATUS", "CAPTURED", "ROWS", "REASON")
	for _, r := range x.Rules {
		for _, h := range r.Hosts {
			t.Add(r.Rule, fmt.Sprint(r.Version), h.Name, string(h.ID), h.Status, evidenceTime(h.Captured), fmt.Sprint(len(h.Rows)), h.Reason)
		}
	}
	t.Write(w)
}

func evidenceTime(t time.Time) string {
	if t.IsZero() {
		return ""
	}
	return t.UTC().Format(time.RFC3339)
}
