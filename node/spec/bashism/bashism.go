// Package bashism finds bash syntax in scripts that would run with /bin/sh, and makes them run
// with bash instead. dash accepts much of that syntax with another meaning: it reads
// "backup &>log && rm data" as "start the backup in the background, and remove the data".
//
// Clients mark such a script with a first line before they sign it, so what is already stored keeps
// its meaning. The host removes the line and starts bash.
package bashism

import (
	"slices"
	"strings"
)

// preamble is the line that Switch adds. Stored scripts contain it, so Typed must always recognize it.
// A host of release 0.6.0 does not, and runs it.
//
// The same script may go to Windows hosts. A backslash escapes nothing in PowerShell, which
// therefore discards one string and reads the rest of the line as a comment.
//
// It needs a line of its own, because dash parses a whole line before it runs any of it. It also
// restarts a /bin/sh that is bash, which disables some of its syntax under that name. It does not
// use PATH, which the command may have replaced. It tests each candidate, because a /bin/bash
// that is only a link to another shell would restart forever.
const preamble = `echo "\" >$null # added by fleet" >/dev/null; if [ "${BASH##*/}" != bash ]; then ` +
	`for _sh in /bin/bash /usr/bin/bash /usr/local/bin/bash; do [ -x $_sh ] && $_sh -c '[ "$BASH" ]' && exec $_sh "$0" "$@"; done; ` +
	`echo 'fleet: bash is not installed; /bin/sh may misread this script' >&2; fi` + "\n"

// Switch returns a script that runs with bash, if Find reports bash syntax. Any other script is
// returned unchanged.
func Switch(script string) string {
	if Find(script) == "" {
		return script
	}
	return preamble + script
}

// Typed undoes Switch.
func Typed(script string) string { return strings.TrimPrefix(script, preamble) }

// SwitchLines is Switch for a script that is a list of lines. It does not modify lines.
func SwitchLines(lines []string) []string {
	if Find(strings.Join(lines, "\n")) == "" {
		return lines
	}
	return slices.Concat([]string{preamble + lines[0]}, lines[1:])
}

// TypedLines undoes SwitchLines. It does not modify lines.
func TypedLines(lines []string) []string {
	if len(lines) == 0 {
		return lines
	}
	return slices.Concat([]string{Typed(lines[0])}, lines[1:])
}
