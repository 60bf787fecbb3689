package cli

// How maintenance windows are printed.

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/windows"
	"fleet/node/spec/schedule"
	"fleet/node/spec/window"
)

func windowZone(w *fleet.WindowView) *time.Location {
	if zone, err := schedule.Zone(strings.TrimSpace(w.ScheduleTimezone)); err == nil {
		return zone
	}
	return time.UTC
}

func runTime(at fleet.Instant, zone *time.Location) string {
	if at == 0 {
		return ""
	}
	return time.Unix(0, at.Nanos()).In(zone).Format(window.TimeLayout)
}

func nextText(w *fleet.WindowView) string {
	next := runTime(w.Next, windowZone(w))
	switch {
	case w.Paused:
		return "paused"
	case w.Frozen != "":
		return next + " (frozen)"
	}
	return next
}

func lastText(w *fleet.WindowView) string {
	if w.Last == nil {
		return ""
	}
	return runTime(w.Last.Due, windowZone(w)) + " " + string(w.Last.Status)
}

func writeWindow(w io.Writer, d *windows.Detail) {
	var last, offset, zone string
	if d.Last != nil {
		last = strings.TrimSuffix(fmt.Sprintf("%s %s: %s", shortRunID(d.Last), lastText(&d.WindowView), runSummary(d.Last)), ": ")
	}
	if days := d.Content.ScheduleOffset; days != 0 {
		offset = count(days, "day")
	}
	if d.Schedule != "" {
		zone = windowZone(&d.WindowView).String()
	}
	properties(w, "name", d.Name, "description", d.Description, "version", fmt.Sprint(d.Version), "changed", date(d.Modified), "owner", string(d.Owner),
		"schedule", firstOf(d.Schedule, "none"), "time zone", zone, "offset", offset, "start date", d.Content.StartDate, "end date", d.Content.EndDate,
		"duration", d.Duration, "cutoff", d.Content.Cutoff, "last run", last)
	writePlan(w, d)
}

// writePlan writes the tasks of a window in the order in which they run, and its next runs.
func writePlan(w io.Writer, d *windows.Detail) {
	t := newTable("TASK", "PRIORITY", "HOSTS", "TARGETS", "LIMITS", "ACTION")
	for _, task := range slices.SortedStableFunc(slices.Values(d.Content.Tasks), func(a, b fleet.WindowTask) int { return cmp.Compare(a.Priority, b.Priority) }) {
		hosts := "unknown"
		if n, known := d.Hosts[task.Name]; known {
			hosts = fmt.Sprint(n)
		}
		selected := strings.Join(operator.Map(window.TargetsOf(d.Content, &task), windowTargetText), "; ")
		t.add(task.Name, fmt.Sprint(task.Priority), hosts, cut(selected, maxHostList), taskLimits(&task), taskAction(&task))
	}
	fmt.Fprintln(w)
	t.write(w)
	if len(d.Upcoming) > 0 {
		fmt.Fprintln(w)
		writeUpcoming(w, d.Upcoming, false)
	}
}

func windowTargetText(t fleet.WindowTarget) string {
	var parts []string
	if len(t.InstanceIds) > 0 {
		parts = append(parts, firstOf(strings.Join(t.Nodes, ","), count(len(t.InstanceIds), "host")+" by ID"))
	}
	for _, l := range t.Labels {
		parts = append(parts, strings.TrimSuffix(l.Key+"="+strings.Join(l.Values, ","), "="))
	}
	for _, l := range t.Without {
		parts = append(parts, l.Key+"!="+firstOf(strings.Join(l.Values, ","), "*"))
	}
	text := firstOf(strings.Join(parts, " "), "all")
	if len(t.ExcludeIds) > 0 {
		text += " except " + firstOf(strings.Join(t.Exclude, ","), count(len(t.ExcludeIds), "host"))
	}
	return text
}

func taskLimits(t *fleet.WindowTask) string {
	var parts []string
	if t.CanaryHosts != nil {
		parts = append(parts, "canary "+windowTargetText(*t.CanaryHosts))
	} else if t.Canary > 0 {
		parts = append(parts, fmt.Sprint("canary ", t.Canary))
	}
	concurrency, maxErrors := t.MaxConcurrency, t.MaxErrors
	if t.Patch == fleet.PatchInstall {
		concurrency, maxErrors = firstOf(concurrency, "10%"), firstOf(maxErrors, "0")
	}
	if concurrency != "" {
		parts = append(parts, concurrency+" at a time")
	}
	if maxErrors != "" {
		parts = append(parts, "max errors "+maxErrors)
	}
	return strings.Join(parts, ", ")
}

func taskAction(t *fleet.WindowTask) string {
	var text string
	switch {
	case t.Patch == fleet.PatchScan:
		text = "scan for patches"
	case t.Patch != "" && slices.Contains(t.Parameters["RebootOption"], "NoReboot"):
		text = "install patches, never reboot"
	case t.Patch != "":
		text = "install patches, reboot if needed"
	case t.FollowDocuments:
		text = "document " + t.Document + ", not pinned"
	case t.Pinned[t.Document].Version > 0:
		name, _ := fleet.CutSelector(t.Document)
		text = fmt.Sprintf("document %s:%d", name, t.Pinned[t.Document].Version)
	case t.Document != "":
		text = "document " + t.Document
	case strings.Contains(strings.TrimSpace(t.Script), "\n"):
		text = "script of " + count(strings.Count(strings.TrimSpace(t.Script), "\n")+1, "line")
	default:
		text = cut(withoutSecrets(strings.TrimSpace(t.Script)), maxHostList)
	}
	if t.Baseline != "" {
		text += ", baseline " + t.Baseline
	}
	if t.RunAs != "" {
		text += " (as " + t.RunAs + ")"
	}
	return text
}

func writeUpcoming(w io.Writer, all []windows.Occurrence, named bool) {
	t := newTable("WINDOW", "START", "CUTOFF", "END", "SKIPPED")
	for _, o := range all {
		skipped := ""
		if o.Paused {
			skipped = "paused"
		} else if o.Frozen != "" {
			skipped = "change freeze " + o.Frozen
		}
		t.add(o.Window, o.Start.Format("Mon "+window.TimeLayout), o.Cutoff.Format("15:04"), o.End.Format("15:04 MST"), skipped)
	}
	if !named {
		t.rows = operator.Map(t.rows, func(row []string) []string { return row[1:] })
	}
	t.write(w)
}
