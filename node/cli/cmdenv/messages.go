package cmdenv

// This file words and prints the messages that accompany a command's result.

import (
	"fmt"
	"path/filepath"
	"strings"

	"fleet/node/cli/display"
	"fleet/node/fleet"
)

// IgnoreNotFound prints a NotFound error as a note and returns nil, which makes removals idempotent.
func (e *Env) IgnoreNotFound(err error) error {
	if fleet.KindOf(err) != fleet.NotFound {
		return err
	}
	fmt.Fprintf(e.Err, "nothing to do: %s (%s)\n", display.EscapeCell(err.Error()), display.EscapeCell(fleet.HintOf(err)))
	return nil
}

// WarningLines writes warnings and their remedies to stderr.
func (e *Env) WarningLines(warnings []fleet.Warning) {
	fit := func(text string) string { return e.Wrap(len("WARNING  "), display.EscapeCell(text)) }
	for _, warning := range warnings {
		fmt.Fprintf(e.Err, "%s  %s\n", e.Paint(e.ErrTTY, Yellow, "WARNING"), fit(warning.Message))
		if warning.Remedy != "" {
			fmt.Fprintf(e.Err, "         %s\n", fit(warning.Remedy))
		}
	}
}

// Notes writes informational notes to stderr.
func (e *Env) Notes(all []string) {
	for _, n := range all {
		fmt.Fprintf(e.Err, "note: %s\n", e.Wrap(len("note: "), display.EscapeCell(n)))
	}
}

// Tilde abbreviates the home directory in path as "~".
func (e *Env) Tilde(path string) string {
	if rest, ok := strings.CutPrefix(path, e.Home+string(filepath.Separator)); ok && e.Home != "" {
		return "~/" + rest
	}
	return path
}
