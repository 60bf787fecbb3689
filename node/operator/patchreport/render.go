package patchreport

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/spec/nodeset"
	"fleet/node/spec/patchspec"
)

// Title names a run and sums it up.
func (r *Run) Title() string {
	what := "Patch run"
	if r.Undo {
		what = "Undo"
	}
	what = fmt.Sprintf("%s %.8s", what, r.RunId)
	if r.Window != "" {
		what += " of window " + r.Window
	} else if r.Operator != "" {
		what += " by " + string(r.Operator)
	}
	started := time.Unix(0, r.Started.Nanos()).UTC().Format("2006-01-02 15:04 UTC")
	return join("; ", what+", started "+started+": "+r.Summary, r.Reason)
}

// join joins the parts that are not empty.
func join(separator string, parts ...string) string {
	return strings.Join(slices.DeleteFunc(parts, func(s string) bool { return s == "" }), separator)
}

func textIf(condition bool, text string) string {
	if condition {
		return text
	}
	return ""
}

// formatCountedList returns a text such as "3 upgraded (a, b, ...)" that names at most limit items.
func formatCountedList(what string, items []string, limit int) string {
	if len(items) == 0 {
		return ""
	}
	listed := strings.Join(items[:min(len(items), limit)], ", ")
	if len(items) > limit {
		listed += ", ..."
	}
	return fmt.Sprintf("%d %s (%s)", len(items), what, listed)
}

// String returns the package with its old and new versions.
func (c Change) String() string { return c.Package + " " + join(" -> ", c.OldVersion, c.NewVersion) }

var participles = map[string]string{
	patchspec.Upgrade:   "upgraded",
	patchspec.Downgrade: "downgraded",
	patchspec.Add:       "installed",
	patchspec.Remove:    "removed",
	patchspec.Repair:    "repaired",
}

// orderedGroups collects values by key, and keeps the keys in the order of their first use.
type orderedGroups struct {
	keys   []string
	values map[string][]string
}

func (g *orderedGroups) add(key, value string) {
	if g.values == nil {
		g.values = map[string][]string{}
	}
	if g.values[key] == nil {
		g.keys = append(g.keys, key)
	}
	g.values[key] = append(g.values[key], value)
}

// changeText lists the package changes by action, such as "1 upgraded (bash 5.1 -> 5.2); 1 removed (ed 1.19)".
func (h *Host) changeText(limit int) string {
	var byAction orderedGroups
	for _, c := range h.Changes {
		action := cmp.Or(participles[c.Action], c.Action)
		if c.Result == fleet.PatchFailed {
			action = "failed"
		}
		byAction.add(action, c.String())
	}

	var parts []string
	for _, action := range byAction.keys {
		parts = append(parts, formatCountedList(action, byAction.values[action], limit))
	}
	return join("; ", parts...)
}

// Columns are the headings of Cells.
var Columns = []string{"Host", "Outcome", "Cause", "Changes", "Left to do"}

// Cells describes a host. Each list names at most limit items.
func (h *Host) Cells(limit int) []string {
	cause := join("; ", h.Cause, textIf(h.Warning != "", "warning: "+h.Warning))
	return []string{h.Name, h.outcomeText(), cause, h.changeText(limit), h.leftToDoText(limit)}
}

func (h *Host) outcomeText() string {
	// A drained host is out of service. That is expected only while it is being patched.
	drained := "still drained"
	if h.Outcome == fleet.PatchRunning {
		drained = "drained"
	}
	return join(", ", h.Outcome, textIf(h.Drained, drained), textIf(h.Rebooted, "rebooted"), textIf(h.Canary, "canary"))
}

func (h *Host) leftToDoText(limit int) string {
	unknown := "state unknown"
	repeatsCause := h.Cause != "" && strings.HasSuffix(h.Unknown, h.Cause)
	if !repeatsCause {
		unknown += " (" + h.Unknown + ")"
	}

	return join("; ",
		formatCountedList("down", h.Stopped, limit),
		formatCountedList("missing", h.Missing, limit),
		textIf(h.NeedsReboot, "reboot"),
		formatCountedList("to merge", h.ToMerge, limit),
		textIf(h.Unknown != "", unknown),
		h.exposureText(limit),
	)
}

func (h *Host) exposureText(limit int) string {
	e := cmp.Or(h.Exposure, new(fleet.HostExposure))
	text := join(", ",
		formatCountedList("known exploited", e.Exploited, limit),
		fleet.ExposureCounts(e.ByStatus),
		textIf(h.ExposureUnknown != "", "not all known ("+h.ExposureUnknown+")"),
	)
	return textIf(text != "", "CVEs: "+text)
}

// Limits of Report.Text.
const (
	maxText      = 128 << 10 // size in bytes at which the list of hosts is truncated
	maxTextItems = 50        // in each list of packages or CVEs
)

// Text renders the report for mail. Hosts with the same result share a paragraph.
func (r *Report) Text() string {
	var b strings.Builder
	for _, note := range r.Notes {
		fmt.Fprintf(&b, "Note: %s\n", operator.Escape(oneLine(note)))
	}

	for _, run := range r.Runs {
		title := oneLine(run.Title())
		fmt.Fprintln(&b, operator.Escape(title))

		var hostsByText orderedGroups
		for _, h := range run.Hosts {
			hostsByText.add(h.paragraph(), h.Name)
		}

		for _, text := range hostsByText.keys {
			if b.Len() > maxText {
				b.WriteString("\nThe other hosts do not fit into this message.\n")
				break
			}
			hosts := nodeset.Fold(hostsByText.values[text])
			b.WriteString(operator.Escape("\n" + hosts + ": " + text))
		}
		fmt.Fprintf(&b, "\nFull report: fleet patch report %.8s -o html\n", run.RunId)
	}
	return b.String()
}

// paragraph describes a host without its name, so that equal results have equal texts.
func (h *Host) paragraph() string {
	const outcomeColumn = 1 // after the name, and before the details
	cells := operator.Map(h.Cells(maxTextItems), oneLine)

	text := cells[outcomeColumn] + "\n"
	for i := outcomeColumn + 1; i < len(cells); i++ {
		if cells[i] != "" {
			text += "  " + Columns[i] + ": " + cells[i] + "\n"
		}
	}
	return text
}

func oneLine(text string) string { return strings.Join(strings.Fields(text), " ") }

// Records returns a heading and one record for each host of each run.
func (r *Report) Records() [][]string {
	heading := []string{
		"run", "window", "started",
		"host", "outcome", "cause", "warning",
		"canary", "rebooted", "drained",
		"changes", "missing", "needs_reboot", "to_merge", "unknown",
		"command_id", "host_id", "run_reason", "cves", "services_down",
	}

	rows := [][]string{heading}
	for _, run := range r.Runs {
		hosts := run.Hosts
		if len(hosts) == 0 {
			hosts = []Host{{}} // emit one row, so that the run's reason appears
		}
		for _, h := range hosts {
			rows = append(rows, []string{
				run.RunId,
				run.Window,
				time.Unix(0, run.Started.Nanos()).UTC().Format(time.RFC3339),
				h.Name,
				h.Outcome,
				h.Cause,
				h.Warning,
				strconv.FormatBool(h.Canary),
				strconv.FormatBool(h.Rebooted),
				strconv.FormatBool(h.Drained),
				h.changeText(math.MaxInt),
				strings.Join(h.Missing, ", "),
				strconv.FormatBool(h.NeedsReboot),
				strings.Join(h.ToMerge, ", "),
				h.Unknown,
				string(h.CommandId),
				string(h.InstanceId),
				run.Reason,
				strings.TrimPrefix(h.exposureText(math.MaxInt), "CVEs: "),
				strings.Join(h.Stopped, ", "),
			})
		}
	}
	return rows
}
