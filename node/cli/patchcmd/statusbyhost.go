package patchcmd

// This file prints the patch status by host, grouped by why they are not patched.

import (
	"fmt"
	"io"
	"slices"
	"strings"

	"fleet/node/cli/display"
	"fleet/node/operator/patching"
	"fleet/node/spec/nodeset"
	"fleet/node/spec/patchspec"
)

// Widths of the columns of hosts and reasons, with which a row fits most terminals.
const (
	hostsWidth = 30
	whyWidth   = 48
)

func (p *patchView) writeOverview(w io.Writer) {
	overview := p.Overview()
	fmt.Fprintln(w, overview.Headline())

	t := display.NewTable("HOSTS", "STATE", "WHY", "SINCE")
	for _, g := range overview.Groups {
		t.Add(hostsCell(g.Hosts), g.State, display.Truncate(g.Why, whyWidth), g.Age(p.AsOf()))
	}
	display.WriteTables(w, t)

	if line := overview.NotCovered.String(); line != "" {
		fmt.Fprintf(w, "\n%s\n", line)
	}
	p.writeHostLines(w, findingsBesideOverview)
	p.writeHostLines(p.env.Err, p.hostNotes)
}

// hostsCell names hosts, and counts them if their names are too long.
func hostsCell(hosts []string) string {
	folded := nodeset.Fold(hosts)
	if len(hosts) == 1 || len(folded) <= hostsWidth {
		return folded
	}
	return fmt.Sprintf("%s (%d)", display.Truncate(folded, hostsWidth), len(hosts))
}

// findingsBesideOverview returns the findings of a host that the overview does not already show.
func findingsBesideOverview(h *patching.Host) []string {
	shown := *h
	if h.Report != nil {
		shown.Report = new(*h.Report)
		shown.Report.Notes = withoutUncoveredCounts(h.Report.Notes)
	}
	findings := shown.Findings()
	if h.Verdict() == patching.Compliant {
		return findings
	}

	why := h.Trouble().Why
	if why == "" || len(why) > whyWidth {
		return findings
	}
	return slices.DeleteFunc(findings, func(finding string) bool { return finding == why || strings.HasSuffix(finding, ": "+why) })
}

// withoutUncoveredCounts removes what the overview's last line sums up. The inventory joins all notes of a
// host into one, and a note can itself contain the separator, so the others are joined again.
func withoutUncoveredCounts(notes []string) (others []string) {
	isCount := func(note string) bool { return strings.HasPrefix(note, patchspec.UncoveredNote) }
	for _, joined := range notes {
		parts := slices.DeleteFunc(strings.Split(joined, patchspec.ListSeparator), isCount)
		others = append(others, strings.Join(parts, patchspec.ListSeparator))
	}
	return others
}
