package run

import (
	"strings"
	"time"

	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/lib/savedtext"
	"fleet/node/operator"
)

// MaxScript is the size limit of a script, in bytes.
const MaxScript = 128 << 10

// ScriptText removes the byte order mark and CRLF line endings that editors add and
// shells misread. what names the script in errors.
func ScriptText(b []byte, what string) (string, error) {
	text, err := savedtext.UTF8(b)
	if err != nil {
		return "", operator.Usagef("cannot send %s: %s", what, err).WithHint("send binary data with --stdin")
	}

	script := string(text)
	if windows := strings.Count(script, "\r\n"); windows > 0 && windows < strings.Count(script, "\n") {
		before, _, _ := strings.Cut(script, "\r\n")
		line := 1 + strings.Count(before, "\n")
		return "", operator.Usagef("%s: mixed line endings: line %d ends in CRLF, but others end in LF", what, line).
			WithHint("convert the line endings, for example with dos2unix; to print a CR, use printf '\\r'")
	}
	script = strings.ReplaceAll(script, "\r\n", "\n")
	return strings.TrimSuffix(script, "\r"), nil
}

// ParseTimeout reads how long a command may run on a host. Empty text is 0, the default.
func ParseTimeout(text string) (time.Duration, error) {
	timeout, err := operator.ParseDurationFlag("timeout", text)
	if err != nil || timeout == 0 {
		return timeout, err
	}
	if timeout < document.MinTimeout || timeout > document.MaxTimeout {
		err = operator.Usagef("invalid --timeout %s: expected 5s to 48h", text)
	}
	return timeout, err
}

// CheckConcurrency validates a value of Options.Concurrency that is not the default.
func CheckConcurrency(n string) error {
	if fleet.CheckConcurrency(n) != nil {
		return operator.Usagef("invalid --concurrency %q: expected a number of hosts (1 or more) or 1%% to 100%%", n).
			WithHint("for example 10, or 25%%")
	}
	return nil
}

// CheckMaxErrors validates a value of Options.MaxErrors that is not the default.
func CheckMaxErrors(n string) error {
	if fleet.CheckMaxErrors(n) != nil {
		return operator.Usagef("invalid --max-errors %q: expected a number of hosts or 0%% to 100%%", n).
			WithHint("for example 0, to stop at the first error, or 10%%")
	}
	return nil
}
