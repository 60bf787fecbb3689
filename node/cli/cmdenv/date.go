package cmdenv

import (
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"fleet/node/operator"
	"fleet/node/operator/query"
)

var timeForms = []string{"2006-1-2 15:04", "2006-1-2T15:04", "2006-1-2 15:04:05", "2006-1-2T15:04:05"}

// parseEnd parses an expiry time. A date without a time means the end of that day in the local
// time zone.
func parseEnd(text string, now time.Time) (end time.Time, ok bool) {
	text = strings.ReplaceAll(text, ",", " ")
	text = strings.Join(strings.Fields(text), " ")

	if d, err := operator.ParseDuration(text); err == nil && d > 0 {
		return now.Add(d), true
	}
	if t, ok := parseInstant(text); ok {
		return t, true
	}
	for _, form := range timeForms {
		if t, err := time.ParseInLocation(form, text, now.Location()); err == nil {
			return t, true
		}
	}

	endOfDay := func(y int, m time.Month, d int) time.Time {
		return time.Date(y, m, d+1, 0, 0, 0, 0, now.Location())
	}
	for _, form := range operator.DayForms {
		if t, err := time.ParseInLocation(form, text, now.Location()); err == nil {
			return endOfDay(t.Date()), true
		}
	}

	y, m, d := now.Date()
	for ahead, word := range []string{"today", "tomorrow"} {
		if strings.EqualFold(text, word) {
			return endOfDay(y, m, d+ahead), true
		}
	}
	for ahead := range 7 {
		weekday := now.AddDate(0, 0, ahead).Weekday().String()
		if strings.EqualFold(text, weekday) || strings.EqualFold(text, weekday[:3]) {
			return endOfDay(y, m, d+ahead), true
		}
	}
	return time.Time{}, false
}

// ReadUntilFlag reads --until, in Unix seconds; 0 when it was not given.
func ReadUntilFlag(c *cli.Context, now time.Time) (int64, error) {
	text := Opt.Until.Get(c)
	if !Opt.Until.IsSet(c) {
		return 0, nil
	}

	end, ok := parseEnd(text, now)
	if !ok {
		return 0, Usagef("invalid --until %q: expected a date or time", text).
			WithHint("for example 2027-03-31, friday, 30d or \"2027-03-31 18:00\"")
	}
	if !end.After(now) {
		return 0, Usagef("--until %q is in the past", text)
	}
	return end.Unix(), nil
}

// AtFlag returns the --at flag, which converts dates such as "yesterday" to the API's format.
func AtFlag(env *Env) cli.Flag {
	return &cli.StringFlag{
		Name:  Opt.At.Name,
		Usage: "use the data as of the end of a past `DATE`: 2026-11-30, yesterday (UTC)",
		Action: func(c *cli.Context, _ string) error {
			day, err := query.ParseDay("at", Opt.At.Get(c), env.Now())
			if err != nil {
				return err
			}
			return c.Set(Opt.At.Name, day)
		},
	}
}

// MaxAgeFlag defines --max-age for reports on patch scans.
func MaxAgeFlag() cli.Flag {
	return Opt.MaxAge.Define("count a host as unknown if its patch scan is older than `DURATION`, such as 7d")
}
