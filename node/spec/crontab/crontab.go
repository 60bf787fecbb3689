// Package crontab writes and checks files for /etc/cron.d. cron skips a job that it cannot read,
// and only logs that. So this package writes only what Debian's cron and cronie read alike.
package crontab

import (
	"errors"
	"fmt"
	"strings"
	"unicode"

	"fleet/node/lib/lazyregexp"
)

// maxText is the length in bytes of a command or variable. Debian's cron has room for just under 1000.
const maxText = 990

var (
	fileName     = lazyregexp.New(`^[A-Za-z0-9_-]+$`)
	userName     = lazyregexp.New(`^[A-Za-z_][A-Za-z0-9_.@-]*$`)
	variableName = lazyregexp.New(`^[A-Za-z_][A-Za-z0-9_]*$`)
)

// Path returns the file of a job. Its prefix keeps a job from replacing or removing a package's file.
func Path(name string) (string, error) {
	if !fileName.MatchString(name) {
		return "", fmt.Errorf("invalid name %.64q: use only letters, digits, _ and -", name)
	}
	return "/etc/cron.d/fleet-" + name, nil
}

// A Job is a scheduled command.
type Job struct {
	Schedule    string // five fields, or a keyword such as @daily
	User        string
	Command     string   // as it is typed in a shell
	Environment []string // NAME=VALUE
}

// Format returns the content of the job's file.
func (j Job) Format() (string, error) {
	if err := checkSchedule(j.Schedule); err != nil {
		return "", err
	}
	if !userName.MatchString(j.User) {
		return "", fmt.Errorf("invalid user name %.64q", j.User)
	}
	command, err := escapeCommand(j.Command)
	if err != nil {
		return "", err
	}

	lines := []string{"# Managed by fleet. Manual changes are overwritten."}
	for _, variable := range j.Environment {
		line, err := formatVariable(variable)
		if err != nil {
			return "", err
		}
		lines = append(lines, line)
	}

	fields := append(strings.Fields(j.Schedule), j.User, command)
	lines = append(lines, strings.Join(fields, " "))
	return strings.Join(lines, "\n") + "\n", nil
}

// escapeCommand escapes each %, at which cron would end the command.
func escapeCommand(command string) (string, error) {
	command = strings.TrimSpace(command)
	command = strings.ReplaceAll(command, `\%`, "%") // it may have been copied from a crontab
	command = strings.ReplaceAll(command, "%", `\%`)

	switch {
	case command == "":
		return "", errors.New("a command is required")
	case strings.ContainsFunc(command, unicode.IsControl):
		return "", errors.New("the command must be one line without tabs; put it in a script")
	case strings.Contains(command, `\\`):
		return "", errors.New(`on Debian, cron would read \\ in the command as \; put it in a script`)
	case len(command) > maxText:
		return "", fmt.Errorf("the command exceeds %d bytes; put it in a script", maxText)
	}
	return command, nil
}

// formatVariable quotes the value of NAME=VALUE, so that it can be empty or end in a space.
func formatVariable(variable string) (string, error) {
	name, value, found := strings.Cut(variable, "=")
	switch {
	case !found || !variableName.MatchString(name):
		return "", errors.New("environment: expected NAME=VALUE")
	case strings.Contains(value, `"`) || strings.ContainsFunc(value, unicode.IsControl):
		return "", fmt.Errorf("environment: the value of %s must be one line without double quotes", name)
	case name == "PATH" && strings.Contains(value, "$"):
		return "", errors.New("environment: cron does not expand variables; list all directories of PATH")
	case len(variable) > maxText:
		return "", fmt.Errorf("environment: %.64s exceeds %d bytes", name, maxText)
	}
	return name + `="` + value + `"`, nil
}
