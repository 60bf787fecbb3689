package crontab

import (
	"strings"
	"testing"
)

func TestSchedules(t *testing.T) {
	for _, valid := range []string{"@reboot", "* * * * *", "*/5 08-18/2 1,15 Jan-mar mon-fri", "59\t23 31 12 7"} {
		if err := checkSchedule(valid); err != nil {
			t.Errorf("%q: %v", valid, err)
		}
	}
	for _, invalid := range []string{
		"", "daily", "cron(0 2 * * ? *)", "60 * * * *", "* 24 * * *", "* * 0 * *", "* * * 13 *", "* * * * 8",
		"*/0 * * * *", "*/90 * * * *", "5/10 * * * *", "* 22-2 * * *", "* * * * fri-sun", "1,,2 * * * *", "+1 * * * *",
	} {
		if err := checkSchedule(invalid); err == nil {
			t.Errorf("%q was accepted", invalid)
		}
	}
}

func TestFormat(t *testing.T) {
	for _, c := range []struct{ command, variable, want string }{
		{`date +%F-\%H`, "MAILTO=", "\nMAILTO=\"\"\n@daily root date +\\%F-\\%H\n"},
		{"a\nb", "A=1", "one line"},
		{`echo \\`, "A=1", "put it in a script"},
		{strings.Repeat("%", maxText), "A=1", "exceeds"},
		{"true", "A", "expected NAME=VALUE"},
		{"true", "A=1\n@daily root b", "one line"},
		{"true", "PATH=$PATH:/opt", "does not expand"},
	} {
		got, err := Job{Schedule: "@daily", User: "root", Command: c.command, Environment: []string{c.variable}}.Format()
		if err != nil {
			got = err.Error()
		}
		if !strings.Contains(got, c.want) {
			t.Errorf("%.40q with %q: got %q, want %q", c.command, c.variable, got, c.want)
		}
	}
}

// No input adds a line to a job's file, or gives it a mistake.
func FuzzFormat(f *testing.F) {
	f.Add("*/5 1-3 * jan mon", "root", "date +%F", "A=50%")
	f.Add("-", "", "{{", "=")
	f.Fuzz(func(t *testing.T, schedule, user, command, variable string) {
		Mistakes(schedule + " " + user + " " + command) // must not panic

		text, err := Job{Schedule: schedule, User: user, Command: command, Environment: []string{variable}}.Format()
		if err != nil {
			return
		}
		if mistakes := Mistakes(text); len(mistakes) > 0 || strings.Count(text, "\n") != 3 {
			t.Errorf("%q has the mistakes %q", text, mistakes)
		}
	})
}
