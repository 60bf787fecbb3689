package crontab

import (
	"strings"
	"testing"
)

// A job's program is named only if the job certainly fails without it.
func TestProgram(t *testing.T) {
	for command, want := range map[string]string{
		"backup":                         "backup",
		"pg_dump shop >/srv/$(date +%F)": "pg_dump",
		"/opt/app/run|logger":            "/opt/app/run",
		"cd /srv/app && php artisan":     "php",
		"cd /srv/app; ./run":             "",
		"cd $HOME && run":                "",
		"test -x /opt/run && /opt/run":   "",
		"[ -x /opt/run ] && /opt/run":    "",
		"command -v run >/dev/null&&run": "",
		". /etc/profile; run":            "",
		"PATH=/opt run":                  "",
		"2>/dev/null run":                "",
		"run-$(hostname)":                "",
		"~/run":                          "",
		"for f in /a/*; do run $f; done": "",
	} {
		if got := (Job{Command: command}).Program(); got != want {
			t.Errorf("%q: got %q, want %q", command, got, want)
		}
	}

	if got := (Job{Command: "setopt x", Environment: []string{"SHELL=/bin/zsh"}}).Program(); got != "" {
		t.Errorf("with another shell: got %q, want none", got)
	}
}

// The program is a literal part of the command.
func FuzzProgram(f *testing.F) {
	f.Add("cd /srv && run now")
	f.Fuzz(func(t *testing.T, command string) {
		got := Job{Command: command}.Program()
		if !strings.Contains(command, got) || strings.ContainsAny(got, " $`'\"*") {
			t.Errorf("%q: got %q, want one of its literal words", command, got)
		}
	})
}
