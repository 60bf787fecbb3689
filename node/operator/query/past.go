package query

import (
	"context"
	"fmt"
	"strconv"
	"strings"
	"time"

	"fleet/node/api/client"
	"fleet/node/operator"
)

// startOfDay makes operator.ParseWhen read a date as the start of that day, instead of its end.
const startOfDay = false

// ParseDay converts text such as "yesterday" or "2w" to a day of the inventory's history, which is a
// date in UTC such as "2026-11-30". Empty text stays empty. Errors name the flag.
func ParseDay(flag, text string, now time.Time) (string, error) {
	if text == "" {
		return "", nil
	}

	at, err := operator.ParseWhen(flag, weeksAsDays(text), now.UTC(), startOfDay)
	if err != nil {
		return "", operator.Usagef("invalid --%s %q: expected a date", flag, text).WithHint("for example 2026-11-30, yesterday, 7d or 2w")
	}
	return at.UTC().Format(time.DateOnly), nil
}

// weeksAsDays rewrites "2w" as "14d", for up to 255 weeks. It returns other text unchanged.
func weeksAsDays(text string) string {
	number, inWeeks := strings.CutSuffix(compactAge(text), "w")
	if !inWeeks {
		return text
	}
	weeks, err := strconv.ParseUint(number, 10, 8)
	if err != nil {
		return text
	}
	return fmt.Sprintf("%dd", 7*weeks)
}

// Since parses the value of --since as a point in the inventory's history. A past date selects
// the end of that day. A time is not rounded up to the end of its day, which would hide the
// changes that the user asked for.
func Since(ctx context.Context, api *client.Client, text string, now time.Time) (past Past, notes []string, err error) {
	now = now.UTC()
	day, err := ParseDay("since", text, now)
	if err != nil {
		return Past{}, nil, err
	}

	// Today has not ended yet, so it is handled like a time: that of its start.
	isToday := day == now.Format(time.DateOnly)
	if !hasTimeOfDay(text) && !isToday {
		return Past{Day: day}, nil, nil
	}

	at, err := operator.ParseWhen("since", text, now, startOfDay)
	if err != nil {
		return Past{}, nil, err
	}
	return PastAt(ctx, api, at)
}

// hasTimeOfDay reports whether text is more precise than a day, like "2h" or "monday 9:30".
func hasTimeOfDay(text string) bool {
	_, err := time.ParseDuration(compactAge(text)) // its largest unit is the hour, so it rejects "7d"
	return err == nil || strings.Contains(text, ":")
}

// compactAge rewrites an age such as "1H, 30m ago" as "1h30m", which is how operator.ParseWhen reads it.
func compactAge(text string) string {
	words := strings.Fields(strings.ReplaceAll(strings.ToLower(text), ",", " "))
	return strings.TrimSuffix(strings.Join(words, ""), "ago")
}
