package windows

// What the stored windows will do: when they run, and on which hosts.

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/definitions"
	"fleet/node/operator/platforms"
	"fleet/node/operator/targets"
	"fleet/node/spec/bashism"
	"fleet/node/spec/definition"
	"fleet/node/spec/window"
)

// Occurrence is one scheduled run in the future. Its times are in the window's time zone.
type Occurrence struct {
	Window string    `json:"Window"`
	Start  time.Time `json:"Start"`
	Cutoff time.Time `json:"Cutoff"`
	End    time.Time `json:"End"`
	Paused bool      `json:"Paused,omitempty"`
	Frozen string    `json:"Frozen,omitempty"` // the change freeze that covers Start

	Problem string `json:"Problem,omitempty"` // why the run would fail
}

// Detail is a window with its state and what it will do.
type Detail struct {
	fleet.WindowView
	Content  *fleet.Window   `json:"Content"`
	Upcoming []Occurrence    `json:"Upcoming"`
	Warnings []fleet.Warning `json:"Warnings,omitempty"`
}

// scheduled is a stored window with its calendar.
type scheduled struct {
	fleet.WindowView
	content  *fleet.Window
	calendar *window.Calendar
	duration time.Duration
}

// parse reads a version that was stored at a time, in Unix nanoseconds.
func (s *scheduled) parse(content []byte, attributes map[string]string, stored int64) (err error) {
	s.content, err = window.Parse(content)
	if err != nil {
		return err
	}
	s.calendar, err = window.CalendarOf(s.content, window.Since(attributes, stored))
	if err != nil {
		return err
	}
	s.duration, err = time.ParseDuration(s.content.Duration)
	return err
}

// timetable holds the windows and freezes that the caller can read.
type timetable struct {
	windows []scheduled
	freezes []fleet.DefinitionView
}

// readTimetable reads all windows, and leaves out those that this release cannot parse.
//
// name is the window that the user asked about, or empty for all. A named window must exist and
// be readable, and unreadable others are then not worth a note.
func readTimetable(ctx context.Context, api *client.Client, name string) (*timetable, error) {
	states, err := api.Windows(ctx, "")
	if err != nil {
		return nil, err
	}
	stored, err := api.Definitions(ctx, fleet.DescribeDefinitionsRequest{Type: fleet.WindowType, Contents: true})
	if err != nil {
		return nil, err
	}
	freezes, err := api.Definitions(ctx, fleet.DescribeDefinitionsRequest{Type: fleet.FreezeType, Contents: true})
	if err != nil {
		return nil, err
	}

	definitions.NoteUnreadable(ctx, fleet.FreezeType, freezes.Definitions...)
	t := &timetable{freezes: freezes.Definitions}
	for _, v := range stored.Definitions {
		i := slices.IndexFunc(states, func(s fleet.WindowView) bool { return s.Name == v.Name })
		if i < 0 {
			continue
		}

		if unreadable := definition.Inspect(fleet.WindowType, &v); unreadable != nil {
			if v.Name == name {
				return nil, unreadable.Err()
			}
			if name == "" {
				operator.NoteUnreadable(ctx, unreadable)
			}
			continue
		}

		s := scheduled{WindowView: states[i]}
		if err := s.parse(v.Bytes(), v.Attributes, v.Modified.Nanos()); err != nil {
			if v.Name == name {
				return nil, fleet.Errorf(fleet.Invalid, "cannot read window %s: %w", name, err).WithHint("upgrade the client")
			}
			continue
		}
		t.windows = append(t.windows, s)
	}

	if name != "" && t.find(name) == nil {
		return nil, definitions.NotFound(ctx, api, fleet.WindowType, name)
	}
	return t, nil
}

func (t *timetable) find(name string) *scheduled {
	if i := slices.IndexFunc(t.windows, func(s scheduled) bool { return s.Name == name }); i >= 0 {
		return &t.windows[i]
	}
	return nil
}

// upcoming returns up to limit runs of s after now, each with what would keep it from starting.
func (t *timetable) upcoming(s *scheduled, now time.Time, limit int) []Occurrence {
	all := []Occurrence{}
	for at := s.calendar.Next(now); !at.IsZero() && len(all) < limit; at = s.calendar.Next(at) {
		o := Occurrence{
			Window:  s.Name,
			Start:   at,
			Cutoff:  at.Add(window.StartWithin(s.content)),
			End:     at.Add(s.duration),
			Paused:  s.Paused,
			Problem: s.Problem,
		}
		if s.OwnerUntil != 0 && at.UnixNano() >= s.OwnerUntil.Nanos() {
			o.Problem = "its owner " + string(s.Owner) + " has expired by then"
		}
		all = append(all, o)
	}

	for _, v := range t.freezes {
		f, parseErr := window.ParseFreeze(v.Bytes())
		for i := range all {
			switch {
			case parseErr != nil: // the voters can read it, so they may well start the run
				all[i].Problem = cmp.Or(all[i].Problem, "unknown, because this client cannot read freeze "+v.Name)
			case window.Frozen(f, s.Name, all[i].Start) != nil:
				all[i].Frozen = cmp.Or(all[i].Frozen, v.Name)
			}
		}
	}
	return all
}

// Next returns the first limit scheduled runs after now, of one window or, if name is empty, of all.
func Next(ctx context.Context, api *client.Client, name string, now time.Time, limit int) ([]Occurrence, error) {
	t, err := readTimetable(ctx, api, name)
	if err != nil {
		return nil, err
	}

	all := []Occurrence{}
	for i := range t.windows {
		if s := &t.windows[i]; name == "" || s.Name == name {
			all = append(all, t.upcoming(s, now, limit)...)
		}
	}
	slices.SortStableFunc(all, func(a, b Occurrence) int { return a.Start.Compare(b.Start) })
	return all[:min(limit, len(all))], nil
}

// NextOfEach returns the first limit scheduled runs after now of each named window.
func NextOfEach(ctx context.Context, api *client.Client, names []string, now time.Time, limit int) (all []Occurrence, _ error) {
	t, err := readTimetable(ctx, api, "")
	if err != nil {
		return nil, err
	}
	for i := range t.windows {
		if s := &t.windows[i]; slices.Contains(names, s.Name) {
			all = append(all, t.upcoming(s, now, limit)...)
		}
	}
	return all, nil
}

// Daily returns the scheduled runs after now on each of some days, up to limit for each window and
// day. The first day starts at from, whose time zone applies.
func Daily(ctx context.Context, api *client.Client, from time.Time, days int, now time.Time, limit int) ([][]Occurrence, error) {
	t, err := readTimetable(ctx, api, "")
	if err != nil {
		return nil, err
	}

	all := make([][]Occurrence, days)
	for day := range all {
		// Step back, so that a run at the very start of the day is included.
		after := from.AddDate(0, 0, day).Add(-time.Nanosecond)
		end := from.AddDate(0, 0, day+1)
		if after.Before(now) {
			after = now
		}

		for i := range t.windows {
			all[day] = append(all[day], t.runsBetween(&t.windows[i], after, end, limit)...)
		}
		slices.SortStableFunc(all[day], func(a, b Occurrence) int { return a.Start.Compare(b.Start) })
	}
	return all, nil
}

// runsBetween returns up to limit runs of s that start after one time and before another.
func (t *timetable) runsBetween(s *scheduled, after, end time.Time, limit int) []Occurrence {
	if first := s.calendar.Next(after); first.IsZero() || !first.Before(end) {
		return nil // avoid computing runs that would all be dropped
	}
	runs := t.upcoming(s, after, limit)
	return slices.DeleteFunc(runs, func(o Occurrence) bool { return !o.Start.Before(end) })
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

// DescribeDraft is Describe for the stored form of a window that is not stored yet.
func DescribeDraft(ctx context.Context, api *client.Client, name string, content []byte, now time.Time) (*Detail, error) {
	t, err := readTimetable(ctx, api, "")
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
		d.warnf("fix the cause, or update the window; to change only its owner: fleet window put "+d.Name+" --owner NAME",
			"the window cannot run: %s", d.Problem)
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

		i := slices.IndexFunc(d.Upcoming, func(o Occurrence) bool {
			// Look back by the other window's duration, to find a run that is still open at o.Start.
			start := other.calendar.Next(o.Start.Add(-other.duration))
			return !start.IsZero() && start.Before(o.End)
		})
		if i < 0 {
			continue
		}
		if shared := len(Matching(hosts, other.content)); shared > 0 {
			d.warnf("windows do not wait for each other; compare them with: fleet window next",
				"the run at %s overlaps window %s on %d of its hosts", d.Upcoming[i].Start.Format(window.TimeLayout), other.Name, shared)
		}
	}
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
	return slices.DeleteFunc(slices.Clone(nodes), func(n fleet.NodeView) bool {
		return !slices.ContainsFunc(all, func(t fleet.WindowTarget) bool { return targetSelects(t, n) })
	})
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
