package cmdenv

import (
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/query"
)

var timeForms = []string{"2006-1-2 15:04", "2006-1-2T15:04", "2006-1-2 15:04:05", "2006-1-2T15:04:05"}

func singleSpaced(text string) string {
	return strings.Join(strings.Fields(strings.ReplaceAll(text, ",", " ")), " ")
}

// parseLifetime parses an expiry that is given as a duration.
func parseLifetime(text string) (_ time.Duration, ok bool) {
	d, err := operator.ParseDuration(singleSpaced(text))
	return d, err == nil && d > 0
}

// parseEnd parses an expiry time. A date without a time means the end of that day in the local
// time zone.
func parseEnd(text string, now time.Time) (end time.Time, ok bool) {
	if d, ok := parseLifetime(text); ok {
		return now.Add(d), true
	}

	text = singleSpaced(text)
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

// ReadExpiryFlag is ReadUntilFlag for what expires by fleet time, such as permissions. A duration
// counts from there, so it also works while fleet time is ahead of the clocks.
func ReadExpiryFlag(c *cli.Context, env *Env, api *client.Client) (int64, error) {
	if until, err := ReadUntilFlag(c, env.Now()); until == 0 || err != nil {
		return 0, err
	}
	fleetTime, err := api.TimeForExpiry(c.Context)
	if err != nil {
		return 0, err
	}
	return expiryAt(Opt.Until.Get(c), env.Now(), fleetTime)
}

// expiryAt returns the end that a valid --until names, in Unix seconds.
func expiryAt(text string, now, fleetTime time.Time) (int64, error) {
	if d, ok := parseLifetime(text); ok {
		return fleetTime.Add(d).Unix(), nil
	}

	end, _ := parseEnd(text, now) // "friday" is the user's, whatever fleet time says
	if !end.After(fleetTime) {
		return 0, fleet.Errorf(fleet.Invalid, "--until %q is in the past by fleet time, which is %s", text, fleetTime.UTC().Format(time.RFC3339)).
			WithHint("use a duration, such as --until 8h; fleet status shows how to correct fleet time")
	}
	return end.Unix(), nil
}

// FleetNow returns the time from which an age such as "--since 1h" counts, in records that have fleet time.
func (e *Env) FleetNow(api *client.Client) time.Time {
	now := e.Now()
	return now.Add(max(api.Time().Sub(now), 0))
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
