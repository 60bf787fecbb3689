// Package shorten cuts text to a number of bytes, and marks the cut with an ellipsis.
package shorten

import (
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"
)

// Text shortens text to at most limit bytes.
func Text(text string, limit int) string {
	const more = "…"
	if len(text) <= limit {
		return text
	}
	return strings.ToValidUTF8(text[:limit-len(more)], "") + more
}

// Printable escapes non-printable characters, including newlines and bidirectional controls, and
// truncates s to max bytes.
func Printable(s string, max int) string {
	var b strings.Builder
	cut := 0 // the end of the last piece that leaves room for the ellipsis
	for i, r := range s {
		piece := string(r)
		if r == utf8.RuneError || !unicode.IsPrint(r) {
			_, size := utf8.DecodeRuneInString(s[i:])
			quoted := strconv.QuoteToASCII(s[i : i+size])
			piece = quoted[1 : len(quoted)-1]
		}

		b.WriteString(piece)
		if b.Len() > max {
			return b.String()[:cut] + "…"
		}
		if b.Len()+len("…") <= max {
			cut = b.Len()
		}
	}
	return b.String()
}
