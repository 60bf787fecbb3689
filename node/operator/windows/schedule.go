package windows

// This file predicts when maintenance windows will run. It computes the times on the client, from the
// stored schedules. It also marks the runs that fall in a change freeze: a period in which windows
// do not start.

import (
	"cmp"
	"context"
	"slices"
	"time"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/definitions"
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

// allWindows is the name with which readTimetable and the API select every window.
const allWindows = ""

// readTimetable reads all windows, and leaves out those that this release cannot parse.
//
// name is the window that the user asked about, or empty for all. A named window must exist and
// be readable, and unreadable others are then not worth a note.
func readTimetable(ctx context.Context, api *client.Client, name string) (*timetable, error) {
	states, err := api.Windows(ctx, allWindows)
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
			continue // the two lists were read separately, so the window may have been created in between
		}

		if unreadable := definition.Inspect(fleet.WindowType, &v); unreadable != nil {
			if v.Name == name {
				return nil, unreadable.Err()
			}
			if name == allWindows {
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

	if name != allWindows && t.find(name) == nil {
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

	for i := range t.freezes {
		markFrozenRuns(all, &t.freezes[i])
	}
	return all
}

// markFrozenRuns marks the runs that start during a freeze. A run keeps its first freeze and problem.
func markFrozenRuns(runs []Occurrence, stored *fleet.DefinitionView) {
	freeze, err := window.ParseFreeze(stored.Bytes())
	if err != nil {
		// The voters decide whether a run starts, and may be able to read the freeze.
		for i := range runs {
			runs[i].Problem = cmp.Or(runs[i].Problem, "unknown, because this client cannot read freeze "+stored.Name)
		}
		return
	}

	for i := range runs {
		run := &runs[i]
		if window.Frozen(freeze, run.Window, run.Start) != nil {
			run.Frozen = cmp.Or(run.Frozen, stored.Name)
		}
	}
}

// Next returns the first limit scheduled runs after now, of one window or, if name is empty, of all.
func Next(ctx context.Context, api *client.Client, name string, now time.Time, limit int) ([]Occurrence, error) {
	t, err := readTimetable(ctx, api, name)
	if err != nil {
		return nil, err
	}

	all := []Occurrence{}
	for i := range t.windows {
		if s := &t.windows[i]; name == allWindows || s.Name == name {
			all = append(all, t.upcoming(s, now, limit)...)
		}
	}
	slices.SortStableFunc(all, func(a, b Occurrence) int { return a.Start.Compare(b.Start) })
	return all[:min(limit, len(all))], nil
}

// NextOfEach returns the first limit scheduled runs after now of each named window.
func NextOfEach(ctx context.Context, api *client.Client, names []string, now time.Time, limit int) (all []Occurrence, _ error) {
	t, err := readTimetable(ctx, api, allWindows)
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
	t, err := readTimetable(ctx, api, allWindows)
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
