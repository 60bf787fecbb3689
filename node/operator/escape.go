package operator

import (
	"fmt"
	"strings"
	"unicode/utf8"
)

// Escape replaces control characters, invalid UTF-8 and characters that reorder text with
// escape sequences. It keeps line feeds and tabs.
func Escape(s string) string {
	return EscapeExcept(s, func(r rune) bool { return r == '\n' || r == '\t' })
}

// EscapeExcept is Escape with a choice of the characters to keep.
func EscapeExcept(s string, keep func(rune) bool) string {
	if needsNoEscaping(s, keep) {
		return s
	}
	var b strings.Builder
	for len(s) > 0 {
		r, size := utf8.DecodeRuneInString(s)
		switch {
		case r == utf8.RuneError && size == 1:
			fmt.Fprintf(&b, `\x%02x`, s[0])
		case !IsHostile(r) || keep(r):
			b.WriteString(s[:size])
		case r == '\r':
			b.WriteString(`\r`)
		case r == '\n':
			b.WriteString(`\n`)
		case r == '\t':
			b.WriteString(`\t`)
		case r < 0x80:
			fmt.Fprintf(&b, `\x%02x`, r)
		case r < 0x10000:
			fmt.Fprintf(&b, `\u%04x`, r)
		default:
			fmt.Fprintf(&b, `\U%08x`, r)
		}
		s = s[size:]
	}
	return b.String()
}

func needsNoEscaping(s string, keep func(rune) bool) bool {
	for i, r := range s {
		if r == utf8.RuneError {
			if _, size := utf8.DecodeRuneInString(s[i:]); size == 1 {
				return false
			}
		}
		if IsHostile(r) && !keep(r) {
			return false
		}
	}
	return true
}

// IsHostile reports whether r is a control or formatting character that is unsafe to print to
// a terminal.
func IsHostile(r rune) bool {
	switch {
	case r < 0x20, r >= 0x7f && r < 0xa0: // C0, DEL, C1
		return true
	case r == 0x061c, r == 0x200e, r == 0x200f, r >= 0x202a && r <= 0x202e, r >= 0x2066 && r <= 0x2069: // bidirectional controls
		return true
	case r == 0x2028, r == 0x2029: // line and paragraph separators
		return true
	case r >= 0xe0000 && r <= 0xe007f: // invisible tags
		return true
	}
	return false
}

// Redacted replaces a secret in text.
const Redacted = "[redacted]"
