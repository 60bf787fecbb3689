package windows

// This file describes one maintenance window: its next runs, the hosts that its tasks select, and
// warnings about anything that would keep it from working as its author expects.

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator/definitions"
	"fleet/node/operator/platforms"
	"fleet/node/operator/targets"
	"fleet/node/spec/bashism"
	"fleet/node/spec/window"
)

// Detail is a window with its state and what it will do.
type Detail struct {
	fleet.WindowView
	Content  *fleet.Window   `json:"Content"`
	Upcoming []Occurrence    `json:"Upcoming"`
	Warnings []fleet.Warning `json:"Warnings,omitempty"`
}

const upcomingRuns = 5

// Describe returns a window with its next runs, the hosts that match now, and warnings.
func Describe(ctx context.Context, api *client.Client, name string, now time.Time) (*Detail, error) {
	t, err := readTimetable(ctx, api, name)
	if err != nil {
		return nil, err
	}
	s := t.find(name)
	d := &Detail{WindowView: s.WindowView, Content: s.content, Upcoming: t.upcoming(s, now, upcomingRuns)}

	// The voters count each task's hosts only when they are asked for one window.
	counted, err := api.Windows(ctx, name)
	if err != nil {
		return nil, err
	}
	if len(counted) == 1 {
		d.Hosts = counted[0].Hosts
	}
	return d, d.addWarnings(ctx, api, t)
}

// DescribeDraft is like Describe, for a window that is not saved yet. content is what would be stored.
func DescribeDraft(ctx context.Context, api *client.Client, name string, content []byte, now time.Time) (*Detail, error) {
	t, err := readTimetable(ctx, api, allWindows)
	if err != nil {
		return nil, err
	}

	s := scheduled{WindowView: fleet.WindowView{Name: name}}
	if err := s.parse(content, nil, now.UnixNano()); err != nil {
		return nil, err
	}
	if old := t.find(name); old != nil {
		s.Paused = old.Paused

		// A schedule such as rate(7 days) counts from when it was set. Saving it unchanged does not
		// restart that count, so the stored calendar still applies.
		sameRate := old.content.Schedule == s.content.Schedule && strings.HasPrefix(old.Schedule, "rate")
		sameDates := old.content.StartDate == s.content.StartDate && old.content.EndDate == s.content.EndDate
		if sameRate && sameDates {
			s.calendar = old.calendar
		}
	}
	s.Schedule = s.content.Schedule

	d := &Detail{WindowView: s.WindowView, Content: s.content, Upcoming: t.upcoming(&s, now, upcomingRuns)}
	return d, d.addWarnings(ctx, api, t)
}

// addWarnings sets d.Warnings. It omits those about hosts if the caller may not list hosts.
func (d *Detail) addWarnings(ctx context.Context, api *client.Client, t *timetable) error {
	d.warnOfState()
	d.Warnings = append(d.Warnings, bashism.Warnings("window "+d.Name, d.Content.Tasks)...)

	nodes, err := targets.Describe(ctx, api, fleet.DescribeNodesRequest{Brief: true})
	if fleet.KindOf(err) == fleet.Denied {
		return nil
	}
	if err != nil {
		return err
	}

	nodes = Matching(nodes, d.Content)
	d.warnOfOverlaps(t, nodes)
	for _, task := range d.Content.Tasks {
		hosts := Matching(nodes, &fleet.Window{Targets: d.Content.Targets, Tasks: []fleet.WindowTask{task}})
		for _, note := range platforms.OfTask(hosts, definitions.Store(ctx, api), &task) {
			d.warnf("", "task %s: %s", task.Name, note)
		}
	}
	return nil
}

func (d *Detail) warnf(remedy, format string, args ...any) {
	d.Warnings = append(d.Warnings, fleet.Warning{Message: fmt.Sprintf(format, args...), Remedy: remedy})
}

// warnOfState warns of whatever keeps the window or its tasks from running as written.
func (d *Detail) warnOfState() {
	var unmatched []string
	for _, task := range d.Content.Tasks {
		if n, known := d.Hosts[task.Name]; known && n == 0 && !RunsOnce(&task) {
			unmatched = append(unmatched, task.Name)
		}
		if strings.Contains(task.Script, "{{ssm") {
			d.warnf("use a document instead: fleet document put --help", "task %s: a script does not resolve {{ssm:NAME}}", task.Name)
		}
	}
	if len(unmatched) > 0 {
		d.warnf("list hosts and their labels with: fleet node ls",
			"no hosts match now, so these tasks would fail: %s", strings.Join(unmatched, ", "))
	}

	if d.Problem != "" {
		remedy := cmp.Or(d.Remedy, "fix the cause, or update the window; to change only its owner: fleet window put "+d.Name+" --owner NAME")
		d.warnf(remedy, "the window cannot run: %s", d.Problem)
	}
	if d.Paused {
		d.warnf("resume it with: fleet window resume "+d.Name, "the window is paused: its scheduled runs are skipped")
	}
	if len(d.Content.Tasks) == 0 {
		d.warnf("", "the window has no tasks: its runs are skipped")
	}
	if d.Schedule != "" && len(d.Upcoming) == 0 {
		d.warnf("", "the schedule has no future time")
	}
}

// warnOfOverlaps warns of other windows that are open on one of the hosts during an upcoming run.
func (d *Detail) warnOfOverlaps(t *timetable, hosts []fleet.NodeView) {
	for _, other := range t.windows {
		if other.Name == d.Name || other.Paused {
			continue
		}

		i := slices.IndexFunc(d.Upcoming, other.isOpenDuring)
		if i < 0 {
			continue
		}
		if shared := len(Matching(hosts, other.content)); shared > 0 {
			d.warnf("windows do not wait for each other; compare them with: fleet window next",
				"the run at %s overlaps window %s on %d of its hosts", d.Upcoming[i].Start.Format(window.TimeLayout), other.Name, shared)
		}
	}
}

// isOpenDuring reports whether a run of s overlaps o.
func (s *scheduled) isOpenDuring(o Occurrence) bool {
	// Look back by the window's duration, to find a run that is still open at o.Start.
	start := s.calendar.Next(o.Start.Add(-s.duration))
	return !start.IsZero() && start.Before(o.End)
}

// Matching returns the hosts that any task selects. Unlike the voters, it ignores replaced
// hosts and the owner's roles.
func Matching(nodes []fleet.NodeView, w *fleet.Window) []fleet.NodeView {
	var all []fleet.WindowTarget
	for i := range w.Tasks {
		if !RunsOnce(&w.Tasks[i]) {
			all = append(all, window.TargetsOf(w, &w.Tasks[i])...)
		}
	}
	return selectedBy(nodes, all...)
}

// selectedBy returns the hosts that any of the targets selects.
func selectedBy(nodes []fleet.NodeView, all ...fleet.WindowTarget) []fleet.NodeView {
	selected := nodes[:0:0] // empty, and nil only if nodes is nil
	for _, n := range nodes {
		if slices.ContainsFunc(all, func(t fleet.WindowTarget) bool { return targetSelects(t, n) }) {
			selected = append(selected, n)
		}
	}
	return selected
}

func targetSelects(t fleet.WindowTarget, n fleet.NodeView) bool {
	if !fleet.HasLabels(n.Labels, t.Labels) {
		return false
	}
	if targets.HasAny(n, t.Without) || slices.Contains(t.ExcludeIds, n.InstanceId) {
		return false
	}
	return len(t.InstanceIds) == 0 || slices.Contains(t.InstanceIds, n.InstanceId)
}
