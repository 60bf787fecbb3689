package cli

import (
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/urfave/cli/v2"
)

var clockForms = []string{"15:04", "15:04:05", "3:04pm", "3pm"}

// parseWhen reads how long ago something was, or when. A day alone is its first
// moment, or with end its last.
func parseWhen(flag, text string, now time.Time, end bool) (time.Time, error) {
	words := strings.ToLower(strings.Join(strings.Fields(strings.ReplaceAll(text, ",", " ")), " "))
	if d, err := parseDuration(strings.ReplaceAll(strings.TrimSuffix(words, " ago"), " ", "")); err == nil && d > 0 {
		return now.Add(-d), nil
	}
	if t, ok := parseInstant(text); ok {
		return t, nil
	}
	if words == "now" {
		return now, nil
	}
	day, clock := "today", words
	if i := strings.LastIndexAny(words, " t"); i >= 0 {
		day, clock = words[:i], words[i+1:]
	}
	for _, form := range clockForms {
		t, err := time.Parse(form, clock)
		if at, ok := parseDay(day, now); ok && err == nil {
			return time.Date(at.Year(), at.Month(), at.Day(), t.Hour(), t.Minute(), t.Second(), 0, now.Location()), nil
		}
	}
	if at, ok := parseDay(words, now); ok && end {
		return at.AddDate(0, 0, 1), nil
	} else if ok {
		return at, nil
	}
	return time.Time{}, usagef("invalid --%s %q: expected a duration or a time", flag, text).
		WithHint("for example 2h, 7d, yesterday, monday 9:30, 2026-07-07 or 2026-07-07T09:30")
}

// parseDay reads a day: its name, or its date. A day of the week is the last one
// that began.
func parseDay(text string, now time.Time) (time.Time, bool) {
	today := time.Date(now.Year(), now.Month(), now.Day(), 0, 0, 0, 0, now.Location())
	switch text {
	case "today":
		return today, true
	case "yesterday":
		return today.AddDate(0, 0, -1), true
	}
	for back := range 7 {
		day := today.AddDate(0, 0, -back)
		if name := strings.ToLower(day.Weekday().String()); text == name || text == name[:3] {
			return day, true
		}
	}
	for _, form := range dayForms {
		if t, err := time.ParseInLocation(form, text, now.Location()); err == nil {
			return t, true
		}
	}
	return time.Time{}, false
}

// dayFlag reads a day of the inventory, which are those of UTC; "" when it was not given.
func dayFlag(c *cli.Context, name string, now time.Time) (string, error) {
	text := c.String(name)
	if text == "" {
		return "", nil
	}
	if weeks, ok := strings.CutSuffix(text, "w"); ok {
		if n, err := strconv.ParseUint(weeks, 10, 8); err == nil {
			text = fmt.Sprintf("%dd", 7*n)
		}
	}
	at, err := parseWhen(name, text, now.UTC(), false)
	if err != nil {
		return "", usagef("invalid --%s %q: expected a date", name, c.String(name)).WithHint("for example 2026-11-30, yesterday, 7d or 2w")
	}
	return at.UTC().Format(time.DateOnly), nil
}
