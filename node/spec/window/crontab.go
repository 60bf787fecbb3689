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

// errWithCronSuggestion returns an error that shows the cron expression that text stands for, or err if
// there is none. A crontab line is not accepted as it is, because its days of the week
// count from 0 and those of cron(...) from 1.
//
// For example, it suggests cron(0 2 ? * MON *) for "0 2 * * 1".
func errWithCronSuggestion(text string, err error) error {
	line := strings.ToUpper(text)
	if macro, ok := crontabMacros[line]; ok {
		line = macro
	}

	const crontabFields = 5
	const monthDay, weekday = 2, 4 // indexes of the two day fields
	const everyYear = "*"

	parts := strings.Fields(line)
	if len(parts) == crontabFields {
		// With a "?", the line is already in cron(...) syntax and lacks only the year.
		if parts[monthDay] != "?" && parts[weekday] != "?" {
			parts[monthDay], parts[weekday] = fromCrontab(parts[monthDay], parts[weekday])
		}
		parts = append(parts, everyYear)
	}

	fields := strings.Join(parts, " ")
	if _, parseErr := schedule.Cron(fields, time.UTC, 0); parseErr != nil {
		return err
	}
	return fleet.Errorf(fleet.Invalid, "invalid schedule %.80q: write it as cron(%s)", text, fields).
		WithHint("the fields are minute, hour, day of the month, month, day of the week and year")
}

// fromCrontab converts the two day fields of a crontab line. In cron(...), exactly one of them must
// be "?". If both restrict the day, the line has no equivalent and neither becomes "?".
func fromCrontab(monthDay, weekday string) (string, string) {
	if weekday == "*" {
		return monthDay, "?"
	}
	if monthDay == "*" {
		monthDay = "?"
	}

	items := strings.Split(weekday, ",")
	for i, item := range items {
		// In a crontab, Sunday can also end the week, as day 7: "5-7" becomes "FRI-SAT,SUN".
		if first, ok := strings.CutSuffix(item, "-7"); ok && first != "7" {
			item = first + "-6,0"
		}
		items[i] = crontabDay.ReplaceAllStringFunc(item, weekdayName)
	}
	return monthDay, strings.Join(items, ",")
}

// weekdayName returns the name for a match of crontabDay from "0" to "7". Any other match, such as
// the step "/2", is returned unchanged.
func weekdayName(number string) string {
	if len(number) == 1 && number[0] <= '7' {
		return crontabDays[number[0]-'0']
	}
	return number
}
