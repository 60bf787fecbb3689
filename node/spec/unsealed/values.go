package unsealed

import (
	"fmt"
	"slices"
	"strings"

	"fleet/node/lib/lazyregexp"
)

// truncated ends a text that did not fit in an audit line.
const truncated = "…"

// placeholder replaces a value. cut means that only its start was stored.
func placeholder(size int, cut bool) string {
	if cut {
		return fmt.Sprintf("(redacted: at least %d bytes)", size)
	}
	return fmt.Sprintf("(redacted: %d bytes)", size)
}

// Clients wrapped a script that has input like this, with underscores after the first two ENDs if the
// script contains that word:
//
//	set -e; cat >"$0.run" <<'END'
//	grep $1
//	END
//	chmod 700 "$0.run"; base64 -d >"$0.in" <<'END'
//	aGk=
//	END
//	exec /bin/sh "$0.run" 'h' <"$0.in"
var (
	wrapperStart = lazyregexp.New(`^set -e; cat >"\$0\.run" <<'(END_*)'\n`)
	wrapperInput = lazyregexp.New(`^chmod 700 "\$0\.run"; base64 -d >"\$0\.in" <<'END'\n` +
		`([A-Za-z0-9+/]+={0,2})` +
		`(?:\nEND\n|(?:\nE?N?D?)?…$)`) // an audit line can be cut anywhere
)

// findStdin returns the offsets of the base64 line in a wrapped script.
//
// A command such as /sbin/reboot is valid base64 too. So it follows the wrapper from its first line, as
// a shell does, which proves that the line is data.
func findStdin(script string) (start, end int, found bool) {
	opening := wrapperStart.FindStringSubmatch(script)
	if opening == nil {
		return 0, 0, false
	}

	// The inner script ends at the first line that has only the delimiter. It may be the second line.
	firstLine, delimiter := opening[0], opening[1]
	_, rest, _ := strings.Cut(script[len(firstLine)-1:], "\n"+delimiter+"\n")
	at := wrapperInput().FindStringSubmatchIndex(rest)
	if at == nil {
		return 0, 0, false
	}
	skipped := len(script) - len(rest)
	return skipped + at[2], skipped + at[3], true
}

// redactStdin replaces the input in a wrapped script, whose items can each have several lines.
func redactStdin(items []string) (_ []string, found bool) {
	script := strings.Join(items, "\n")
	start, end, found := findStdin(script)
	if !found {
		return items, false
	}
	const bitsPerDigit = 6
	size := len(strings.TrimRight(script[start:end], "=")) * bitsPerDigit / 8
	replacement := placeholder(size, script[end:] == truncated)

	i := 0
	for ; start >= len(items[i]); i++ {
		start -= len(items[i]) + 1
		end -= len(items[i]) + 1
	}
	items = slices.Clone(items)
	items[i] = items[i][:start] + replacement + items[i][end:]
	return items, true
}

// referencePattern matches a value that only names a stored parameter.
var referencePattern = lazyregexp.New(`^\{\{\s*ssm(-secure)?:[^{}]*\}\}$`)

// isPassword reports whether a document's parameter is a literal password. The audit trail never has those.
func isPassword(name, value string) bool {
	return strings.HasSuffix(strings.ToLower(name), "password") && value != "" && !referencePattern.MatchString(value)
}

// redactVariables replaces the values in a list of NAME=VALUE, and returns the names of those variables.
func redactVariables(variables []string) (redacted, names []string) {
	for _, variable := range variables {
		name, value, _ := strings.Cut(variable, "=")
		if value != "" && !referencePattern.MatchString(value) {
			stored, cut := strings.CutSuffix(value, truncated)
			variable = name + "=" + placeholder(len(stored), cut)
			names = append(names, name)
		}
		redacted = append(redacted, variable)
	}
	return redacted, names
}
