package transcript

import (
	"strings"
	"unicode"

	"fleet/node/operator"
)

// maxSearchBytes limits the text to search for, and so the overlap between the pieces of a long line.
const maxSearchBytes = 1024

// CheckSearch returns a usage error if Search cannot look for a text.
func CheckSearch(text string) error {
	switch {
	case strings.TrimSpace(searchForm(text)) == "":
		return operator.Usagef("the text to search for is blank")
	case strings.Contains(text, "\n"):
		return operator.Usagef("the text to search for must be one line")
	case len(text) > maxSearchBytes:
		return operator.Usagef("the text to search for is longer than %d bytes", maxSearchBytes)
	}
	return nil
}

// searchForm removes the differences that a search ignores. A screen has spaces in place of tabs,
// and an invisible character inside a word must not hide it.
func searchForm(text string) string {
	afterSpace := false
	return strings.Map(func(r rune) rune {
		const drop = -1
		isSpace := unicode.IsSpace(r)
		if (isSpace && afterSpace) || (r > unicode.MaxASCII && unicode.Is(unicode.Cf, r)) {
			return drop
		}

		afterSpace = isSpace
		if isSpace {
			return ' '
		}
		return unicode.ToLower(r)
	}, text)
}

// contains reports whether a text in search form is in the line, or spans the split before it.
func (e entry) contains(wanted string) bool {
	has := func(text string) bool { return strings.Contains(searchForm(text), wanted) }
	if has(e.Text) {
		return true
	}
	return e.overlap != "" && !has(e.overlap) && has(e.overlap+e.Text)
}

func overlapOf(piece string) string {
	return strings.Clone(piece[max(0, len(piece)-maxSearchBytes):])
}
