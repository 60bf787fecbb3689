package windowcmd

// How maintenance windows are printed.

import (
	"fmt"
	"io"
	"strings"

	"fleet/node/cli/cmdenv"
	"fleet/node/cli/display"
	"fleet/node/cli/remoterun"
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/windows"
	"fleet/node/spec/window"
)

func nextText(w *fleet.WindowView) string {
	next := remoterun.RunTime(w.Next, remoterun.WindowZone(w))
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
	return remoterun.RunTime(w.Last.Due, remoterun.WindowZone(w)) + " " + string(w.Last.Status)
}

func writeWindow(w io.Writer, d *windows.Detail) {
	var last, offset, zone string
	if d.Last != nil {
		last = fmt.Sprintf("%s %s: %s", display.ShortRunID(d.Last), lastText(&d.WindowView), windows.Summary(d.Last))
		last = strings.TrimSuffix(last, ": ")
	}
	if days := d.Content.ScheduleOffset; days != 0 {
		offset = display.Count(days, "day")
	}
	if d.Schedule != "" {
		zone = remoterun.WindowZone(&d.WindowView).String()
	}

	display.WriteProperties(w,
		"name", d.Name,
		"description", d.Description,
		"version", fmt.Sprint(d.Version),
		"changed", display.Date(d.Modified),
		"owner", string(d.Owner),
		"schedule", cmdenv.FirstOf(d.Schedule, "none"),
		"time zone", zone,
		"offset", offset,
		"start date", d.Content.StartDate,
		"end date", d.Content.EndDate,
		"duration", d.Duration,
		"cutoff", d.Content.Cutoff,
		"last run", last)
	writePlan(w, d)
}

// writePlan writes the tasks of a window in the order in which they run, and its next runs.
func writePlan(w io.Writer, d *windows.Detail) {
	t := display.NewTable("TASK", "PRIORITY", "HOSTS", "TARGETS", "LIMITS", "ACTION")
	for _, task := range windows.OrderedTasks(d.Content) {
		hosts := "unknown"
		if n, known := d.Hosts[task.Name]; known {
			hosts = fmt.Sprint(n)
		}
		selected := strings.Join(operator.Map(window.TargetsOf(d.Content, &task), windows.TargetText), "; ")
		if windows.RunsOnce(&task) {
			hosts, selected = "", ""
		}
		action := windows.TaskAction(&task, display.ScriptCell)
		t.Add(task.Name, fmt.Sprint(task.Priority), hosts, display.Truncate(selected, display.MaxHostList), windows.TaskLimits(&task), action)
	}
	fmt.Fprintln(w)
	t.Write(w)

	if len(d.Upcoming) > 0 {
		fmt.Fprintln(w)
		writeUpcoming(w, d.Upcoming, false)
	}
}

// writeUpcoming writes a table of future runs. It has the WINDOW column only if named is true.
func writeUpcoming(w io.Writer, all []windows.Occurrence, named bool) {
	t := display.NewTable("WINDOW", "START", "CUTOFF", "END", "SKIPPED")
	for _, o := range all {
		skipped := ""
		if o.Paused {
			skipped = "paused"
		} else if o.Frozen != "" {
			skipped = "change freeze " + o.Frozen
		} else if o.Problem != "" {
			skipped = "cannot run: " + o.Problem
		}
		t.Add(o.Window, o.Start.Format("Mon "+window.TimeLayout), o.Cutoff.Format("15:04"), o.End.Format("15:04 MST"), skipped)
	}

	if !named {
		t.Rows = operator.Map(t.Rows, func(row []string) []string { return row[1:] })
	}
	t.Write(w)
}
