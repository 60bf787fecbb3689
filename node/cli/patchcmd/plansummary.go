package patchcmd

// This file prints a plan: a summary, and then each package once.

import (
	"fmt"
	"io"
	"slices"
	"strings"

	"fleet/node/cli/cmdenv"
	"fleet/node/cli/display"
	"fleet/node/cli/remoterun"
	"fleet/node/operator/patching"
	"fleet/node/spec/patchspec"
)

func (p *patchView) writePlan(w io.Writer) {
	fmt.Fprintln(w, p.wantedLine())
	if line := p.planCounts(); line != "" {
		fmt.Fprintln(w, line)
	}
	p.writePlanSizes(w)

	p.writeHostTable(w, []string{"ACTION", "PACKAGE", "OLD", "NEW", "REASON", "NOTE"}, planRows)
	p.writeHostLines(w, whyIrreversible)
}

// planRows returns a table row for each step of a host's planned package transaction, and for
// each missing patch that the plan skips.
func planRows(r *patchspec.Report) (rows [][]string) {
	for _, s := range patching.Steps(r) {
		rows = append(rows, []string{s.Action, s.Name, s.From, s.To, stepReason(r, s), undoCell(r, s)})
	}
	return rows
}

// planCounts counts the packages, each once, in a line such as "12 with a security fix, 2 to remove;
// a reboot is needed on 3 hosts".
func (p *patchView) planCounts() string {
	security, critical := map[string]bool{}, map[string]bool{}
	for _, m := range p.Wanted() {
		if m.Security() {
			security[m.Name] = true
		}
		if m.Critical() {
			critical[m.Name] = true
		}
	}

	packages := map[string]map[string]bool{patchspec.Add: {}, patchspec.Remove: {}, patching.Skip: {}} // by action
	rebooting := map[*patching.Host]bool{}
	for _, h := range p.Hosts {
		if h.Report == nil {
			continue
		}
		for _, s := range patching.Steps(h.Report) {
			if counted := packages[s.Action]; counted != nil {
				counted[s.Name] = true
			}
			if s.Action == patching.Reboot {
				rebooting[h] = true
			}
		}
	}

	counts := remoterun.CountIfAny(len(security), "with a security fix") +
		remoterun.CountIfAny(len(critical), "critical") +
		remoterun.CountIfAny(len(packages[patchspec.Add]), "new") +
		remoterun.CountIfAny(len(packages[patchspec.Remove]), "to remove") +
		remoterun.CountIfAny(len(packages[patching.Skip]), "skipped")
	reboots := ""
	if len(rebooting) > 0 {
		reboots = "a reboot is needed on " + display.Count(len(rebooting), "host")
	}
	return display.JoinNonEmpty("; ", strings.TrimPrefix(counts, ", "), reboots)
}

// stepReason explains a step. For a patch, that is its classification and severity.
func stepReason(r *patchspec.Report, s patchspec.Step) string {
	if s.Reason != "" {
		return display.Truncate(s.Reason, reasonWidth)
	}
	i := slices.IndexFunc(r.Patches, func(p patchspec.Patch) bool { return p.Name == s.Name })
	if i < 0 {
		return "patch"
	}
	return cmdenv.FirstOf(display.JoinNonEmpty(" ", r.Patches[i].Classification, severityCell(&r.Patches[i])), "patch")
}

func undoCell(r *patchspec.Report, s patchspec.Step) string {
	isSame := func(other patchspec.Step) bool { return other.Name == s.Name && other.Action == s.Action }
	if r.Plan != nil && slices.ContainsFunc(r.Plan.Irreversible, isSame) {
		return "no undo"
	}
	return ""
}

// whyIrreversible returns the distinct reasons why steps of a host cannot be undone.
func whyIrreversible(h *patching.Host) (lines []string) {
	if h.Report == nil || h.Report.Plan == nil {
		return nil
	}
	for _, s := range h.Report.Plan.Irreversible {
		if line := "no undo: " + s.Reason; !slices.Contains(lines, line) {
			lines = append(lines, line)
		}
	}
	return lines
}
