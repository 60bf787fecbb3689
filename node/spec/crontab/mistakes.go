package crontab

// This file finds mistakes in cron files that users write themselves.

import (
	"fmt"
	"path"
	"strings"

	"fleet/node/lib/lazyregexp"
)

var (
	cronDirectory = lazyregexp.New(`^/etc/cron\.(d|hourly|daily|weekly|monthly)$`)
	assignment    = lazyregexp.New(`^[^\s=]+\s*=`)
	barePercent   = lazyregexp.New(`[^\\]%`)
	placeholder   = lazyregexp.New(`(?s)\{\{.*?\}\}`)
)

// unknownText replaces a reference or a template action, whose result only a host knows.
const unknownText = "\x00"

// IsTable reports whether cron reads a file as a list of jobs, each with a user.
func IsTable(file string) bool {
	return file == "/etc/crontab" || path.Dir(file) == "/etc/cron.d"
}

// HasIgnoredName reports whether a file is in one of cron's directories, but Debian's cron skips it.
func HasIgnoredName(file string) bool {
	name := placeholder.ReplaceAllString(path.Base(file), "x")
	hidden := strings.HasPrefix(name, ".") // not meant to run
	return cronDirectory.MatchString(path.Dir(file)) && !hidden && !fileName.MatchString(name)
}

// Mistakes returns why jobs in the text of a table would not run as they are written.
func Mistakes(text string) (all []string) {
	text = placeholder.ReplaceAllString(text, unknownText)
	if strings.Contains(text, "\r\n") {
		all = append(all, "cron does not accept Windows line endings")
	}

	for line := range strings.Lines(text) {
		entry := strings.TrimSpace(line)
		if entry == "" || entry[0] == '#' {
			continue
		}
		if !strings.HasSuffix(line, "\n") && !strings.HasSuffix(line, unknownText) {
			all = append(all, "cron ignores a file without a final newline")
		}
		if assignment.MatchString(entry) {
			continue
		}
		if mistake := jobMistake(entry); mistake != "" {
			all = append(all, mistake)
		}
	}
	return all
}

// jobMistake returns what is wrong with the line of a job, or "".
func jobMistake(line string) string {
	if barePercent.MatchString(line) {
		return `cron ends a command at %; write \%`
	}

	words := strings.Fields(strings.TrimPrefix(line, "-")) // with this prefix, cronie does not log the job
	userAt := len(scheduleFields)
	if len(words) > 0 && strings.HasPrefix(words[0], "@") {
		userAt = 1
	}

	// Unknown text can stand for several fields, and ~ is cronie's syntax for a random time.
	head := strings.Join(words[:min(userAt+1, len(words))], " ")
	if strings.ContainsAny(head, unknownText+"~") {
		return ""
	}

	hasCommand := len(words) > userAt+1
	if !hasCommand || !userName.MatchString(words[userAt]) {
		return fmt.Sprintf("the job %.40q needs a schedule, a user and a command", head)
	}
	if err := checkSchedule(strings.Join(words[:userAt], " ")); err != nil {
		return err.Error()
	}
	return ""
}
