package association

import (
	"encoding/binary"
	"strings"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/lazyregexp"
	"fleet/node/spec/window"
)

// MaxSpread is the maximum per-host jitter added to a cron() time.
const MaxSpread = 5 * time.Minute

// LateAfter is how long after its scheduled time a run counts as missed.
const LateAfter = 10 * time.Minute

// ScheduleOrigin is earlier than any plausible clock, so that a schedule is valid on all hosts.
var ScheduleOrigin = time.Date(1999, 1, 1, 0, 0, 0, 0, time.UTC)

// Schedule is when hosts run an association.
type Schedule struct {
	Expression string `msgpack:"e"`
	Timezone   string `msgpack:"z,omitempty"`
	Offset     int    `msgpack:"o,omitempty"`
	OnlyAtCron bool   `msgpack:"c,omitempty"`
}

// ScheduleOf returns the schedule of an association.
func ScheduleOf(a *fleet.Association) Schedule {
	return Schedule{a.Schedule, a.ScheduleTimezone, a.ScheduleOffset, a.ApplyOnlyAtCronInterval}
}

// Recurs reports whether the schedule repeats, as opposed to running once or at boot.
func (s Schedule) Recurs() bool {
	return s.Expression != fleet.ScheduleOnce && s.Expression != fleet.ScheduleBoot
}

// Timetable is the times of a recurring schedule.
type Timetable struct {
	calendar *window.Calendar
	rate     time.Duration // 0 for cron()
}

// shortRate matches rates below the minimum for windows. Associations allow them, because
// their runs put no load on the voters.
var shortRate = lazyregexp.New(`^(?i)\s*rate\s*\(\s*([1-4])\s*minutes?\s*\)\s*$`)

// TimetableOf validates a schedule that was set at since. The timetable is nil unless it recurs.
func TimetableOf(s Schedule, since time.Time) (*Timetable, error) {
	kind, _, _ := strings.Cut(strings.ToLower(s.Expression), "(")
	kind = strings.TrimSpace(kind)

	// A crontab line gets a better hint from window.CalendarOf.
	mayBeCrontab := strings.Count(strings.TrimSpace(s.Expression), " ") >= 4
	switch {
	case kind == "at":
		return nil, window.InField("Schedule", fleet.Errorf(fleet.Invalid, "an association cannot use at(...)").
			WithHint("for one run at a set time, use: fleet window put"))
	case s.Recurs() && kind != "cron" && kind != "rate" && !mayBeCrontab:
		return nil, invalid("Schedule", "invalid schedule %.80q: expected rate(...), cron(...), boot or once", s.Expression)
	case s.OnlyAtCron && kind != "cron":
		return nil, invalid("ApplyOnlyAtCronInterval", "it requires a cron(...) schedule")
	case s.Timezone != "" && kind != "cron":
		return nil, invalid("ScheduleTimezone", "it requires a cron(...) schedule")
	case s.Offset != 0 && kind != "cron":
		return nil, invalid("ScheduleOffset", "it requires a cron(...) schedule")
	case !s.Recurs():
		return nil, nil
	}

	if m := shortRate.FindStringSubmatch(s.Expression); m != nil {
		minutes := m[1][0] - '0' // shortRate captures one digit
		return &Timetable{rate: time.Duration(minutes) * time.Minute}, nil
	}

	asWindow := &fleet.Window{Schedule: s.Expression, ScheduleTimezone: s.Timezone, ScheduleOffset: s.Offset}
	calendar, err := window.CalendarOf(asWindow, since)
	if err != nil {
		return nil, err
	}
	t := &Timetable{calendar: calendar}
	if kind == "rate" {
		t.rate = calendar.Next(since).Sub(since)
	}
	return t, nil
}

// Share returns a host's deterministic jitter for an association, below limit. It is whole
// seconds, so that the rounded end of a very short run does not precede its due time.
func Share(host fleet.NodeID, name string, limit time.Duration) time.Duration {
	sum := fleet.Sum([]byte(string(host) + "/" + name))
	hash := binary.BigEndian.Uint64(sum[:])
	jitter := time.Duration(hash % uint64(max(limit, 1)))
	return jitter.Truncate(time.Second)
}

// Next returns the host's first run time after t, or zero if there is none. Each host gets a
// deterministic jitter. For rate() it spans the whole period. For cron() it spans a quarter of
// the gap to the following run, up to MaxSpread.
func (tt *Timetable) Next(host fleet.NodeID, name string, t time.Time) time.Time {
	if tt.rate > 0 {
		// The host runs at every multiple of the rate, shifted by its phase.
		phase := Share(host, name, tt.rate)
		periodStart := t.Add(-phase).Truncate(tt.rate)
		return periodStart.Add(phase + tt.rate)
	}

	// Start early, because jitter can move a time from before t to after it.
	for at := tt.calendar.Next(t.Add(-MaxSpread)); !at.IsZero(); {
		next := tt.calendar.Next(at)
		spread := MaxSpread
		if !next.IsZero() {
			spread = min(spread, next.Sub(at)/4)
		}
		if own := at.Add(Share(host, name, spread)); own.After(t) {
			return own
		}
		at = next
	}
	return time.Time{}
}

// Occasion returns the time of the schedule, without the host's jitter, for which the host started a
// run at t. It is zero if no run was due then. For rate(), it is the start of the period.
func (tt *Timetable) Occasion(host fleet.NodeID, name string, t time.Time) (occasion time.Time) {
	if tt.rate > 0 {
		phase := Share(host, name, tt.rate)
		periodStart := t.Add(-phase).Truncate(tt.rate)
		if t.Sub(periodStart.Add(phase)) > LateAfter {
			return time.Time{}
		}
		return periodStart
	}

	at := tt.calendar.Next(t.Add(-LateAfter - MaxSpread))
	for !at.IsZero() && !at.After(t) {
		occasion = at
		at = tt.calendar.Next(at)
	}
	return occasion
}
