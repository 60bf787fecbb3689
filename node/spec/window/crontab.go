package window

// Suggestions for schedules that were typed in another syntax.

import (
	"strings"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/lazyregexp"
	"fleet/node/spec/schedule"
)

var (
	crontabMacros = map[string]string{
		"@HOURLY":   "0 * * * *",
		"@DAILY":    "0 0 * * *",
		"@MIDNIGHT": "0 0 * * *",
		"@WEEKLY":   "0 0 * * 0",
		"@MONTHLY":  "0 0 1 * *",
		"@YEARLY":   "0 0 1 1 *",
		"@ANNUALLY": "0 0 1 1 *",
	}
	crontabDays = strings.Fields("SUN MON TUE WED THU FRI SAT SUN")

	// crontabDay includes a leading / or #, so that a step or an occurrence is not mistaken for a day.
	crontabDay = lazyregexp.New(`[/#]?[0-9]+`)
)

// suggest returns an error that shows the cron expression that text stands for, or err if
// there is none. A crontab line is not accepted as it is, because its days of the week
// count from 0 and those of cron(...) from 1.
func suggest(text string, err error) error {
	line := strings.ToUpper(text)
	if macro, ok := crontabMacros[line]; ok {
		line = macro
	}

	f := strings.Fields(line)
	if len(f) == 5 {
		if f[2] != "?" && f[4] != "?" { // with a "?", the line is already in cron(...) syntax and lacks only the year
			f[2], f[4] = fromCrontab(f[2], f[4])
		}
		f = append(f, "*")
	}

	fields := strings.Join(f, " ")
	if _, wrong := schedule.Cron(fields, time.UTC, 0); wrong != nil {
		return err
	}
	return fleet.Errorf(fleet.Invalid, "invalid schedule %.80q: write it as cron(%s)", text, fields).
		WithHint("the fields are minute, hour, day of the month, month, day of the week and year")
}

// fromCrontab converts the two day fields of a crontab line. If both restrict the day, it
// has no equivalent and neither becomes "?".
func fromCrontab(monthDay, weekday string) (string, string) {
	if weekday == "*" {
		return monthDay, "?"
	}
	if monthDay == "*" {
		monthDay = "?"
	}

	items := strings.Split(weekday, ",")
	for i, item := range items {
		// In a crontab, Sunday can also end the week, as day 7.
		if first, ok := strings.CutSuffix(item, "-7"); ok && first != "7" {
			item = first + "-6,0"
		}
		items[i] = crontabDay.ReplaceAllStringFunc(item, func(n string) string {
			if len(n) == 1 && n[0] <= '7' {
				return crontabDays[n[0]-'0']
			}
			return n
		})
	}
	return monthDay, strings.Join(items, ",")
}
