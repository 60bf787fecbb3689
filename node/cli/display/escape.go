package display

import (
	"io"
	"regexp"
	"sync"
	"unicode/utf8"

	"fleet/node/operator"
)

var (
	// Escape makes untrusted text safe to print on a terminal.
	Escape     = operator.Escape
	escapeWith = operator.EscapeExcept
)

// EscapeCell is like Escape, for text that must stay on one line.
func EscapeCell(s string) string {
	return escapeWith(s, func(rune) bool { return false })
}

// keyForms matches secrets that users pass in place of a file name, and that a "no such file"
// error would then print.
var keyForms = sync.OnceValue(func() *regexp.Regexp {
	const (
		joinToken = `fleet1_[\w-]+`
		ageKey    = `AGE-SECRET-KEY-[\w-]+`

		// The end of a PEM key may be cut off.
		pemKey = `-----BEGIN [A-Z ]*PRIVATE KEY-----.*?(-----END [A-Z ]*-----|$)`

		// The JSON field "key": "..." may have backslashes before its quotes.
		jsonKey = `\\?"key\\?"\s*:\s*\\?"[^"]*"`

		// Any of those may be in base64. The prefixes encode the start of compact JSON, indented JSON,
		// a token, an age key, the comment in an age key file, and PEM.
		base64Prefix = `\b(eyJ|ewo|ZmxlZXQx|QUdFLV|IyB|LS0tLS)`
		base64Key    = base64Prefix + `[\w+/=\r\n\\-]{40,}`
	)
	return regexp.MustCompile(`(?s)` + joinToken + `|` + ageKey + `|` + pemKey + `|` + jsonKey + `|` + base64Key)
})

// WithoutSecrets redacts keys and tokens from text that may end up in logs.
func WithoutSecrets(s string) string { return keyForms().ReplaceAllString(s, operator.Redacted) }

// EscapeJSON escapes JSON text for a terminal without changing its meaning. After
// encoding/json, only multibyte characters need escaping, and those occur only in strings.
func EscapeJSON(s string) string {
	const maxJSONEscape = 0xffff // \uXXXX has only four digits
	unchanged := func(r rune) bool { return r < utf8.RuneSelf || r > maxJSONEscape }
	return escapeWith(s, unchanged)
}

// EscapeWriter escapes a stream that ends with a newline. A character may be split between two writes.
type EscapeWriter struct {
	W    io.Writer
	rest []byte // incomplete UTF-8 sequence from the last write
}

// Write escapes b and writes it to W.
func (e *EscapeWriter) Write(b []byte) (int, error) {
	all := append(e.rest, b...)

	// Hold back an incomplete last character, which Escape would treat as invalid UTF-8.
	whole := completeLength(all)
	e.rest = append([]byte(nil), all[whole:]...)

	if _, err := io.WriteString(e.W, Escape(string(all[:whole]))); err != nil {
		return 0, err
	}
	return len(b), nil
}

// completeLength returns the length of b without an incomplete UTF-8 sequence at its end.
func completeLength(b []byte) int {
	// Search backward for the first byte of the last character.
	for size := 1; size < utf8.UTFMax && size <= len(b); size++ {
		start := len(b) - size
		if !utf8.RuneStart(b[start]) {
			continue
		}
		if utf8.FullRune(b[start:]) {
			return len(b)
		}
		return start
	}
	return len(b)
}
