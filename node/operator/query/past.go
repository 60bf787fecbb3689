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

// ParseDay reads a day of the inventory's history, which is in UTC. Empty text stays empty.
// Errors name the flag.
func ParseDay(flag, text string, now time.Time) (string, error) {
	if text == "" {
		return "", nil
	}

	when := text
	if weeks, ok := strings.CutSuffix(strings.TrimSpace(text), "w"); ok {
		if n, err := strconv.ParseUint(weeks, 10, 8); err == nil {
			when = fmt.Sprintf("%dd", 7*n)
		}
	}

	at, err := operator.ParseWhen(flag, when, now.UTC(), false)
	if err != nil {
		return "", operator.Usagef("invalid --%s %q: expected a date", flag, text).WithHint("for example 2026-11-30, yesterday, 7d or 2w")
	}
	return at.UTC().Format(time.DateOnly), nil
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

	_, err = time.ParseDuration(text)
	hasTime := err == nil || strings.Contains(text, ":")
	if !hasTime && day != now.Format(time.DateOnly) {
		return Past{Day: day}, nil, nil
	}

	at, err := operator.ParseWhen("since", text, now, false)
	if err != nil {
		return Past{}, nil, err
	}
	return PastAt(ctx, api, at)
}
