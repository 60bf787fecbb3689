package crontab

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
)

var keywords = []string{"@reboot", "@hourly", "@daily", "@midnight", "@weekly", "@monthly", "@yearly", "@annually"}

// A field is one of the five parts of a schedule.
type field struct {
	name        string
	first, last int
	words       string // the names of its values, starting with first
}

var scheduleFields = []field{
	{name: "minute", last: 59},
	{name: "hour", last: 23},
	{name: "day", first: 1, last: 31},
	{name: "month", first: 1, last: 12, words: "jan feb mar apr may jun jul aug sep oct nov dec"},
	{name: "weekday", last: 7, words: "sun mon tue wed thu fri sat"},
}

func checkSchedule(schedule string) error {
	if slices.Contains(keywords, schedule) {
		return nil
	}
	parts := strings.Fields(schedule)
	if len(parts) != len(scheduleFields) {
		return fmt.Errorf(`invalid schedule %.64q: expected five fields, such as "30 2 * * *", or a keyword such as @daily`, schedule)
	}

	for i, f := range scheduleFields {
		for element := range strings.SplitSeq(parts[i], ",") {
			if !f.accepts(element) {
				return fmt.Errorf("invalid %s %.20q in the schedule: expected *, a value from %d to %d, a rising range, or a step such as */2",
					f.name, element, f.first, f.last)
			}
		}
	}
	return nil
}

// accepts reports whether one element of a list is valid, such as 5, 1-5 or */2.
func (f field) accepts(element string) bool {
	span, stepText, hasStep := strings.Cut(element, "/")
	if hasStep {
		// cron accepts */90 for minutes, but then runs the job every hour.
		step, err := strconv.ParseUint(stepText, 10, 8)
		if err != nil || step == 0 || int(step) > f.last+1 {
			return false
		}
	}
	if span == "*" {
		return true
	}

	fromText, toText, isRange := strings.Cut(span, "-")
	from, validFrom := f.value(fromText)
	if !isRange {
		return validFrom && !hasStep
	}
	to, validTo := f.value(toText)
	return validFrom && validTo && from <= to
}

func (f field) value(text string) (n int, ok bool) {
	if i := slices.Index(strings.Fields(f.words), strings.ToLower(text)); i >= 0 {
		return f.first + i, true
	}
	parsed, err := strconv.ParseUint(text, 10, 8)
	n = int(parsed)
	return n, err == nil && f.first <= n && n <= f.last
}
