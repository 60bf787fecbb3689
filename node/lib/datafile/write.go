package datafile

import (
	"math"
	"strconv"
	"strings"
	"unicode"

	"github.com/goccy/go-yaml/token"

	"fleet/node/lib/lazyregexp"
)

// ToYAML converts JSON that the program produced to YAML. Readers of YAML 1.1 and 1.2
// get the same values back. Characters that a terminal would act on are escaped.
func ToYAML(text []byte) (string, error) {
	root, err := newJSONParser(text, math.MaxInt).parseRoot()
	if err != nil {
		return "", err
	}
	var w writer
	w.writeValue(root, "")
	return w.String(), nil
}

type writer struct{ strings.Builder }

// writeValue writes n and a newline. The caller has indented the first line; indent is for the others.
func (w *writer) writeValue(n *Node, indent string) {
	switch {
	case len(n.Items) > 0:
		w.writeList(n.Items, indent)
	case len(n.Pairs) > 0:
		w.writeMap(n.Pairs, indent)
	default:
		w.WriteString(formatLeaf(n, indent) + "\n")
	}
}

func (w *writer) writeList(items []*Node, indent string) {
	inner := indent + "  "
	for i, item := range items {
		if i > 0 {
			w.WriteString(indent)
		}
		w.WriteString("- ")
		w.writeValue(item, inner)
	}
}

func (w *writer) writeMap(pairs []Pair, indent string) {
	inner := indent + "  "
	for i, p := range pairs {
		if i > 0 {
			w.WriteString(indent)
		}
		w.WriteString(oneLine(p.Key) + ":")

		switch {
		case len(p.Value.Items) > 0: // a list's dashes line up with its key
			w.WriteString("\n" + indent)
			w.writeValue(p.Value, indent)
		case len(p.Value.Pairs) > 0:
			w.WriteString("\n" + inner)
			w.writeValue(p.Value, inner)
		default:
			w.WriteString(" ")
			w.writeValue(p.Value, inner)
		}
	}
}

// formatLeaf formats a scalar, or an empty list or map. indent is empty only for the document's root.
func formatLeaf(n *Node, indent string) string {
	switch n.Kind {
	case Null:
		return "null"
	case List:
		return "[]"
	case Map:
		return "{}"
	case Number:
		if f, err := strconv.ParseFloat(n.Text, 64); err == nil && strings.ContainsAny(n.Text, "eE") {
			return strconv.FormatFloat(f, 'f', -1, 64) // YAML 1.1 reads 1e+21 as text
		}
	case String:
		if indent == "" || !fitsBlock(n.Text) {
			return oneLine(n.Text)
		}

		// A literal block that starts with | keeps its final newline, and one with |- has none.
		header := "|\n"
		body, endsWithNewline := strings.CutSuffix(n.Text, "\n")
		if !endsWithNewline {
			header = "|-\n"
		}
		return header + indent + strings.ReplaceAll(body, "\n", "\n"+indent)
	}
	return n.Text
}

// fitsBlock reports whether s has several lines that a literal block keeps intact.
func fitsBlock(s string) bool {
	if !strings.Contains(s, "\n") {
		return false
	}
	fragileSpace := s[0] == '\n' || strings.Contains(s, " \n") || strings.HasSuffix(s, "\n\n")
	if fragileSpace || token.IsNeedQuoted(s) {
		return false
	}
	return !strings.ContainsFunc(s, func(r rune) bool { return r != '\n' && !unicode.IsPrint(r) })
}

// Patterns of unquoted text that some YAML reader does not take for a string.
const (
	syntaxPrefix = `\? |---|\.\.\.`                 // an explicit key, or a document marker
	datePrefix   = `\d{4}-\d\d?-\d\d?(?:$|[t ]+\d)` // 2026-07-07, alone or before a time

	specialNumber = `0[xob][\da-f_]+|\.inf|\.nan`                  // 0x1f, 0o17, .inf
	mantissa      = `\d[\d_]*(?::[0-5]?\d)*(?:\.[\d_]*)?|\.[\d_]+` // 1_000, 1:30 (base 60), 1.5, .5
	exponent      = `(?:e[-+]?\d+)?`
	signedNumber  = `[-+]?(?:` + specialNumber + `|(?:` + mantissa + `)` + exponent + `)`
)

// ambiguous matches text that starts like syntax or a date, contains the merge key <<, or is a lone ?
// or = or a number.
var ambiguous = lazyregexp.New(`(?i)^(?:` + syntaxPrefix + `|` + datePrefix + `)|<<|^(?:[?=]|` + signedNumber + `)$`)

// oneLine formats a string as a single line, in quotes if a reader could mistake it for anything else.
func oneLine(s string) string {
	_, err := strconv.ParseFloat(s, 64)
	isNumber := err == nil
	unprintable := strings.ContainsFunc(s, func(r rune) bool { return !unicode.IsPrint(r) })
	if isNumber || unprintable || token.IsNeedQuoted(s) || ambiguous.MatchString(s) {
		return strconv.Quote(s)
	}
	return s
}
