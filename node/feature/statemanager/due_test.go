package statemanager

import (
	"cmp"
	"strings"
	"testing"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/spec/association"
)

var noon = time.Date(2027, 3, 1, 12, 0, 0, 0, time.UTC)

func ended(revision string, at time.Duration, status fleet.SyncStatus) run {
	instant := fleet.InstantOf(noon.Add(at).UnixNano())
	return run{
		AssociationRun: fleet.AssociationRun{CommandId: fleet.CommandID(revision + at.String()), Started: instant, Ended: instant, Status: status},
		Revision:       revision, Boot: "this",
	}
}

func TestPlan(t *testing.T) {
	const never, m, h = time.Duration(-1), time.Minute, time.Hour
	spread := association.Share(testHost, "a", association.MaxSpread)
	own := func(at time.Duration) run { return ended("own", at, fleet.SyncInSync) }
	retried, earlierBoot, tried := own(-m), own(-h), ended("new", -m, fleet.SyncFailed)
	retried.Retry, earlierBoot.Boot = true, "earlier"
	tried.Rollout, tried.Sent = true, 10
	allowFirstRun := func(s *situation) { s.Problem = association.FirstRunAllowed }
	atCron := func(since time.Duration) func(*situation) {
		return func(s *situation) { s.Schedule.OnlyAtCron, s.timetable.since = true, noon.Add(since) }
	}
	for name, test := range map[string]struct {
		schedule string
		runs     []run
		change   func(*situation)
		next     time.Duration // from noon
		unknown  string
	}{
		"first run":           {unknown: "not run yet"},
		"spread":              {runs: []run{own(-m)}, next: 30*m + spread},
		"slightly late":       {runs: []run{own(-m)}, change: func(s *situation) { s.now = noon.Add(36 * m) }, next: 30*m + spread},
		"clock set forward":   {runs: []run{own(-48 * h)}, next: -48*h + 30*m + spread, unknown: "overdue"},
		"clock set back":      {runs: []run{own(48 * h)}},
		"clock corrected":     {runs: []run{own(-m), own(48 * h)}, next: 30*m + spread},
		"clock slightly back": {runs: []run{own(5 * m)}, next: 30*m + spread},
		"retry":               {runs: []run{retried}, next: retryAfter - m},
		"paused":              {runs: []run{own(-h)}, change: func(s *situation) { s.Paused = true }, next: never, unknown: "paused"},
		"problem":             {change: func(s *situation) { s.Problem = "no owner" }, next: never, unknown: "no owner"},
		"unreadable schedule": {schedule: "weekly", next: never, unknown: "cannot read the schedule"},

		"late host":            {change: allowFirstRun, unknown: "not run yet"},
		"late host, has run":   {runs: []run{own(-m)}, change: allowFirstRun, next: never},
		"late host, suspended": {runs: []run{tried}, change: allowFirstRun, next: h - m, unknown: "still in progress"},

		"once":                   {schedule: once, runs: []run{earlierBoot}, next: never},
		"once, failed":           {schedule: once, runs: []run{ended("own", -h, fleet.SyncFailed)}, next: never},
		"once, clock set back":   {schedule: once, runs: []run{own(48 * h)}, next: never},
		"once, nothing ran":      {schedule: once, runs: []run{retried}, next: retryAfter - m},
		"once, another revision": {schedule: once, runs: []run{ended("old", -h, fleet.SyncInSync)}, unknown: "not run yet"},
		"once, failed rollout":   {schedule: once, runs: []run{own(-h), tried}, change: func(s *situation) { s.Settled = 10 }, next: never},
		"boot":                   {schedule: fleet.ScheduleBoot, runs: []run{earlierBoot}, unknown: "booted"},
		"boot, agent restarted":  {schedule: fleet.ScheduleBoot, runs: []run{own(-h)}, next: never},

		"suspended offline": {runs: []run{own(-h), tried}, next: h - m, unknown: "still in progress"},
		"suspended online":  {runs: []run{own(-h), tried}, change: func(s *situation) { s.confirmed = noon }, next: h, unknown: "still in progress"},
		"rollout failed":    {runs: []run{own(-h), tried}, change: func(s *situation) { s.Settled = 10 }, unknown: "undoing"},
		"fleet restored":    {runs: []run{own(-h), tried}, change: func(s *situation) { s.epoch = 1 }, unknown: "undoing"},
		"suspended too long": {runs: []run{own(-h), tried}, next: 26 * h, unknown: "undoing", change: func(s *situation) {
			s.now, s.confirmed = noon.Add(26*h), noon.Add(26*h)
		}},

		"cron only, first":  {change: atCron(0), next: 30*m + spread, unknown: "has not come"},
		"cron only, due":    {runs: []run{own(-20 * m)}, change: atCron(-9 * h), next: 30*m + spread},
		"cron only, missed": {runs: []run{own(-3 * h)}, change: atCron(-9 * h), next: 30*m + spread, unknown: "missed"},
		"cron only, clock set back": {runs: []run{own(30*m + spread)}, next: 90*m + spread, change: func(s *situation) {
			atCron(48 * h)(s)
			s.now = noon.Add(30*m + spread)
		}},
	} {
		t.Run(name, func(t *testing.T) {
			s := &situation{
				Assignment: &association.Assignment{Name: "a", Revision: "own", Schedule: association.Schedule{Expression: cmp.Or(test.schedule, hourly)}},
				host:       testHost, record: &record{Runs: test.runs}, boot: "this", now: noon,
			}
			if s.timetable.Timetable, s.timetable.err = association.TimetableOf(s.Schedule, association.ScheduleOrigin); test.change != nil {
				test.change(s)
			}
			want := noon.Add(test.next)
			if test.next == never {
				want = time.Time{}
			}
			if next, unknown := s.plan(); !next.Equal(want) || !strings.Contains(unknown, test.unknown) || test.unknown == "" && unknown != "" {
				t.Errorf("got %s, %q; want %s, %q", next, unknown, want, test.unknown)
			}
		})
	}
}

func TestScheduleFarFromTheOrigin(t *testing.T) {
	for expression, year := range map[string]int{"cron(0 0 1 1 ? 2090)": 2090, "cron(0 0 29 2 ? *)": 2028} {
		tt, err := association.TimetableOf(association.Schedule{Expression: expression}, association.ScheduleOrigin)
		testcheck.NoError(t, err)
		if next := tt.Next(testHost, "a", noon); next.Year() != year {
			t.Errorf("%s is next due at %s", expression, next)
		}
	}
}
