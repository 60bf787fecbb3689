package freezes

// This file predicts which scheduled runs a freeze will skip. A freeze has periods of time, and name
// patterns that select maintenance windows. Each selected window's calendar is compared with the periods.

import (
	"context"
	"fmt"
	"slices"
	"time"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/definitions"
	"fleet/node/spec/association"
	"fleet/node/spec/definition"
	"fleet/node/spec/window"
)

// MaxSkipped is the number of skipped runs after which counting stops, for each window.
const MaxSkipped = 100

// Effect is what a freeze does to the windows that the caller can see. An association that
// installs patches counts as a window.
type Effect struct {
	Skipped   []Skipped // by window
	Unmatched []string  // patterns of the freeze that match no window

	// Associations have SkipDuringFreeze. Hosts choose the times of their runs, so Skipped omits them.
	Associations []string
}

// Skipped is the future scheduled runs of one window that a freeze covers.
type Skipped struct {
	Window string
	Runs   []time.Time // at most MaxSkipped, in the window's time zone
}

// EffectOf returns the effect of a valid freeze after now.
func EffectOf(ctx context.Context, api *client.Client, f *fleet.Freeze, now time.Time) (*Effect, error) {
	found, err := api.Definitions(ctx, fleet.DescribeDefinitionsRequest{Type: fleet.WindowType, Contents: true})
	if err != nil {
		return nil, err
	}

	effect := &Effect{Unmatched: slices.Clone(f.Windows)}
	for i := range found.Definitions {
		v := &found.Definitions[i]
		if !window.Covers(f.Windows, v.Name) {
			continue
		}

		if unreadable := definition.Inspect(fleet.WindowType, v); unreadable != nil {
			if err := operator.Omit(ctx, unreadable); err != nil {
				return nil, err
			}
			effect.markMatched(v.Name) // its runs are unknown
			continue
		}

		calendar, err := windowCalendar(v)
		if err != nil {
			return nil, fmt.Errorf("cannot read the window %s: %w", v.Name, err)
		}
		effect.markMatched(v.Name)
		effect.addSkippedRuns(v.Name, calendar, f, now)
	}
	return effect, effect.addInstallations(ctx, api, f, now)
}

func windowCalendar(v *fleet.DefinitionView) (*window.Calendar, error) {
	w, err := window.Parse(v.Bytes())
	if err != nil {
		return nil, err
	}
	return window.CalendarOf(w, window.Since(v.Attributes, v.Modified.Nanos()))
}

// markMatched removes the patterns that match a window from e.Unmatched.
func (e *Effect) markMatched(name string) {
	e.Unmatched = slices.DeleteFunc(e.Unmatched, func(pattern string) bool { return window.Covers([]string{pattern}, name) })
}

// addSkippedRuns records the runs of a window that fall in the rest of a freeze. A nil calendar has no runs.
func (e *Effect) addSkippedRuns(name string, calendar *window.Calendar, f *fleet.Freeze, now time.Time) {
	if calendar == nil {
		return
	}
	if runs := runsIn(calendar, Remaining(f, now), now); len(runs) > 0 {
		e.Skipped = append(e.Skipped, Skipped{name, runs})
	}
}

// addInstallations adds the associations that install patches and that a freeze covers. It leaves
// out those that the caller may not read, or that this release cannot parse.
func (e *Effect) addInstallations(ctx context.Context, api *client.Client, f *fleet.Freeze, now time.Time) error {
	found, err := api.Definitions(ctx, fleet.DescribeDefinitionsRequest{Type: fleet.AssociationType, Contents: true})
	if fleet.KindOf(err) == fleet.Denied {
		return nil
	} else if err != nil {
		return err
	}

	for _, v := range found.Definitions {
		if !window.Covers(f.Windows, v.Name) {
			continue
		}

		definitions.NoteUnreadable(ctx, fleet.AssociationType, v)
		a, err := association.Parse(v.Bytes())
		if err == nil && a.SkipDuringFreeze {
			e.markMatched(v.Name)
			if len(Remaining(f, now)) > 0 {
				e.Associations = append(e.Associations, v.Name)
			}
		}
		if err != nil || !association.ObeysFreezes(a) {
			continue
		}

		start, err := intervalStart(ctx, api, &v)
		if err != nil {
			return err
		}
		calendar := association.InstallCalendar(a, start)
		e.markMatched(v.Name)
		e.addSkippedRuns(v.Name, calendar, f, now)
	}
	return nil
}

// intervalStart returns the time from which an association's interval, such as rate(7 days), counts.
// That is when this version's last run was due, or else when the version was stored.
func intervalStart(ctx context.Context, api *client.Client, v *fleet.DefinitionView) (time.Time, error) {
	const onlyNewest = 1
	req := fleet.DescribeExecutionsRequest{Type: fleet.AssociationType, Name: v.Name}
	runs, err := api.Executions(ctx, req, onlyNewest)
	if err != nil {
		return time.Time{}, err
	}

	start := v.Modified
	if len(runs) > 0 && runs[0].Version == v.Version {
		start = runs[0].Due
	}
	return time.Unix(0, start.Nanos()), nil
}

// runsIn returns the due times after now in periods, which are sorted by start and can overlap.
func runsIn(calendar *window.Calendar, periods []fleet.FreezePeriod, now time.Time) (runs []time.Time) {
	// due only moves forward, so a run in two periods is listed once. It is zero when no runs remain.
	due := calendar.Next(now)
	for _, p := range periods {
		if !due.IsZero() && due.Before(p.From) {
			// Step back, so that a run at the very start of the period is included.
			due = calendar.Next(p.From.Add(-time.Nanosecond))
		}
		for ; !due.IsZero() && due.Before(p.Until); due = calendar.Next(due) {
			runs = append(runs, due)
			if len(runs) == MaxSkipped {
				return runs
			}
		}
	}
	return runs
}
