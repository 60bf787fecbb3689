package cli

// An empty value on the command line usually comes from an unset shell variable. This file rejects
// it for every command, so a new flag needs no check of its own.

import (
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"fleet/node/cli/cmdenv"
)

// emptyClears lists the flags for which an empty value removes the stored one. Their help says so.
var emptyClears = map[string]bool{
	"param put --description": true,
	"param put --pattern":     true,
	"role put --description":  true,
}

// checkEmptyValues rejects a flag whose value is empty or blank, and an empty argument.
func (l *line) checkEmptyValues() error {
	for _, given := range l.flags {
		flag, value, hasValue := strings.Cut(given, "=")
		if !hasValue || strings.TrimSpace(value) != "" || emptyClears[l.command()+" "+flag] {
			continue
		}
		return cmdenv.Usagef("%s is empty", flag).WithHint("check for an unset shell variable, or omit the flag")
	}

	if i := slices.Index(l.rest, ""); i >= 0 && !takesAnyText(l.leaf()) {
		return cmdenv.Usagef("argument %d is empty", i+1).WithHint("check for an unset shell variable")
	}
	return nil
}

// checkSeparateValue checks the word after a flag. If it is another flag of the command, an unquoted
// variable was empty: "--comment $TEXT --dry-run" must not run the command.
func (l *line) checkSeparateValue(below []*cli.Command, flag, value string) error {
	typed, _, _ := strings.Cut(value, "=")
	name, isLong := strings.CutPrefix(typed, "--")
	takesFlag := isLong && cmdenv.FindFlag(l.path, below, name) != nil
	if !takesFlag && value != "--" {
		return nil
	}
	return cmdenv.Usagef("%s requires a value, but is followed by %s", flag, typed).
		WithHint("check for an unset shell variable; if that is the value, write %s=%s", flag, typed)
}

// takesAnyText reports whether a command's arguments include those of another program, or a value
// to store. An empty word is ordinary data there.
func takesAnyText(c *cli.Command) bool {
	return strings.Contains(c.ArgsUsage, "--") || strings.Contains(c.ArgsUsage, "[VALUE]")
}
