package patchcmd

import (
	"fmt"
	"io"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/cli/cmdenv"
	"fleet/node/cli/display"
	"fleet/node/fleet"
	"fleet/node/operator/patching"
	"fleet/node/operator/targets"
	"fleet/node/spec/nodeset"
	"fleet/node/spec/patchspec"
)

// This file prints the patch state of hosts. Many hosts have the same result, so each distinct row
// or line is printed once, with the names of its hosts folded into a node set such as web[01-20].
//
// Two kinds of remarks follow the tables. A finding describes a host's condition, such as a pending
// reboot. A note qualifies the result, for example with the age of the scan.

// show prints the hosts in the selected output format. table renders the default format.
func (p *patchView) show(table func(io.Writer)) error {
	// JSON and YAML include these derived values, so store them in the hosts before encoding.
	for _, h := range p.Hosts {
		h.Compliance = h.Verdict()
		h.Legacy = h.Report != nil && h.Report.Legacy()
	}
	if cmdenv.Opt.Output.Get(p.c) == cmdenv.FormCSV {
		return p.writeCSV()
	}

	value := struct {
		Hosts patching.Sums    `json:"Hosts"`
		Nodes []*patching.Host `json:"Nodes"`
	}{Hosts: p.Sums(), Nodes: p.Sorted()}
	return p.env.Print(p.c, cmdenv.Result{Value: value, Names: p.noncompliant(), Table: func(w io.Writer) {
		table(w)
		p.writeRemarks(w)
	}})
}

func (p *patchView) printStatus() error {
	return p.show(func(w io.Writer) {
		fmt.Fprintln(w, p.Sums())
		p.writePatchTable(w, p.Outstanding())
		p.writeChangeTable(w)
	})
}

// noncompliant returns the names of the hosts that are not compliant.
func (p *patchView) noncompliant() []string {
	names := []string{}
	for _, h := range p.Sorted() {
		if h.Verdict() != patching.Compliant {
			names = append(names, h.Name)
		}
	}
	return names
}

// reasonWidth is the maximum width of a reason in a table. Longer reasons are repeated in full
// below it.
const reasonWidth = 60

func (p *patchView) writePatchTable(w io.Writer, all []*patching.Missing) {
	if len(all) == 0 {
		return
	}

	fmt.Fprintln(w)
	t := display.NewTable("PATCH", "VERSION", "CLASS", "SEVERITY", "SINCE", "STATE", "COUNT", "HOSTS")
	for _, m := range all {
		state := string(m.State)
		if m.Reason != "" {
			state += ": " + display.Truncate(m.Reason, reasonWidth)
		}

		since := "-"
		if !m.Since.IsZero() {
			since = m.Since.Format(time.DateOnly)
		}

		// If another package replaces this one, its name precedes the version. A package without an
		// available update shows its installed version.
		version := strings.TrimSpace(m.Replacement + " " + cmdenv.FirstOf(m.Offered, m.Version))
		t.Add(m.Name, version, m.Classification, severityCell(&m.Patch), since, state, strconv.Itoa(len(m.Hosts)), nodeset.Fold(m.Hosts))
	}
	t.Write(w)
}

// severityCell returns the distribution's severity of a patch, unless the baseline rates it as critical.
func severityCell(p *patchspec.Patch) string {
	if p.Level == "CRITICAL" {
		return "Critical"
	}
	return p.Severity
}

// writeRemarks prints the findings and notes below a table. Scripts read the findings of "patch
// status" and "patch show" from stdout, so those commands print their notes to stderr.
func (p *patchView) writeRemarks(w io.Writer) {
	if !p.notesToStderr {
		p.writeHostLines(w, func(h *patching.Host) []string { return append(h.Findings(), p.hostNotes(h)...) })
		return
	}
	p.writeHostLines(w, (*patching.Host).Findings)
	p.writeHostLines(p.env.Err, p.hostNotes)
}

// hostNotes returns a host's advice, the age of its scan, and the reasons that the table shortened.
func (p *patchView) hostNotes(h *patching.Host) []string {
	all := h.Advice()
	if h.Report == nil {
		return all
	}

	if h.CommandId == "" { // the report is from an earlier scan, so show its age
		all = append(all, "scanned "+p.age(h.Report))
	}
	if h.Report.Snapshot != nil {
		all = append(all, h.Report.Snapshot.Describe(p.AsOf()))
	}
	for _, one := range h.Report.Of(patchspec.Missing, patchspec.Failed) {
		if len(one.Reason) > reasonWidth {
			all = append(all, one.Name+": "+one.Reason)
		}
	}
	return all
}

// writeHostLines prints each distinct line once, after the hosts that have it.
func (p *patchView) writeHostLines(w io.Writer, lines func(*patching.Host) []string) {
	hostsByLine := map[string][]string{}
	for _, h := range p.Sorted() {
		for _, text := range lines(h) {
			hostsByLine[text] = append(hostsByLine[text], h.Name)
		}
	}

	if len(hostsByLine) > 0 {
		fmt.Fprintln(w)
	}
	for _, text := range slices.Sorted(maps.Keys(hostsByLine)) {
		fmt.Fprintln(w, display.EscapeCell(nodeset.Fold(hostsByLine[text])+"  "+text))
	}
}

func patchShow(env *cmdenv.Env, c *cli.Context, api *client.Client) error {
	const brief = true
	node, err := targets.One(c.Context, api, c.Args().First(), brief)
	if err != nil {
		return err
	}

	p := newPatchView(env, c, api, []fleet.NodeView{*node})
	p.notesToStderr = true
	h := p.Hosts[node.InstanceId] // load fills in its Report
	if err := p.load(); err != nil {
		return err
	}
	if h.Report == nil {
		return fleet.Errorf(fleet.NotFound, "no patch data for %s", h.Name).WithHint("scan it with: fleet patch scan %s", h.Name)
	}

	return env.Print(c, cmdenv.Result{Value: h, Names: []string{h.Name}, Table: func(w io.Writer) {
		r := h.Report
		display.WriteProperties(w,
			"host", h.Name,
			"system", r.Product,
			"baseline", r.Baseline,
			"state", r.Summary(),
			"seen", display.Date(fleet.InstantOf(r.Ended.UnixNano())),
			"installed", fmt.Sprintf("%d by the baseline, %d others", r.Counts[patchspec.Installed], r.Counts[patchspec.InstalledOther]))
		p.writePatchTable(w, p.Listed())
		p.writeRemarks(w)
	}})
}

// age formats the age of a report. It rounds coarsely, so that hosts scanned at similar times
// are grouped on one line.
func (p *patchView) age(r *patchspec.Report) string {
	d := p.AsOf().Sub(r.Ended)
	switch {
	case cmdenv.Opt.At.Get(p.c) != "": // --at shows a past day, for which "ago" would be misleading
		return "on " + r.Ended.Format(time.DateOnly)
	case d < time.Hour:
		return "less than an hour ago"
	case d < 48*time.Hour:
		return display.Count(int(d.Hours()), "hour") + " ago"
	}
	return display.Count(int(d.Hours()/24), "day") + " ago"
}

// writeHostTable prints the rows of all hosts, each distinct row once with its hosts.
func (p *patchView) writeHostTable(w io.Writer, header []string, rows func(*patchspec.Report) [][]string) {
	// A slice cannot be a map key, so a row's key is its cells joined by newlines. Newlines within a
	// cell become spaces, so that splitting the key restores the row.
	hostsByRow := map[string][]string{}
	for _, h := range p.Sorted() {
		if h.Report == nil {
			continue
		}
		for _, row := range rows(h.Report) {
			for i := range row {
				row[i] = cmdenv.FirstOf(strings.ReplaceAll(row[i], "\n", " "), "-")
			}
			key := strings.Join(row, "\n")
			hostsByRow[key] = append(hostsByRow[key], h.Name)
		}
	}
	if len(hostsByRow) == 0 {
		return
	}

	t := display.NewTable(append(header, "HOSTS")...)
	for _, key := range slices.Sorted(maps.Keys(hostsByRow)) {
		cells := strings.Split(key, "\n")
		cells = append(cells, nodeset.Fold(hostsByRow[key]))
		t.Add(cells...)
	}
	fmt.Fprintln(w)
	t.Write(w)
}

// writeChangeTable prints what an installation changed.
func (p *patchView) writeChangeTable(w io.Writer) {
	p.writeHostTable(w, []string{"PACKAGE", "ACTION", "OLD", "NEW", "RESULT", "REBOOT"}, func(r *patchspec.Report) (rows [][]string) {
		for _, c := range r.Changes {
			rows = append(rows, []string{c.Name, c.Action, c.From, c.To, c.Result(), c.Reboot})
		}
		return rows
	})
}
