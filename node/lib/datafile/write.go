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
	root, err := newJSONParser(text, math.MaxInt).root()
	if err != nil {
		return "", err
	}
	var w writer
	w.value(root, "")
	return w.String(), nil
}

type writer struct{ strings.Builder }

// value writes n and a newline. Its first line is already indented.
func (w *writer) value(n *Node, indent string) {
	inner := indent + "  "
	for i, item := range n.Items {
		if i > 0 {
			w.WriteString(indent)
		}
		w.WriteString("- ")
		w.value(item, inner)
	}

	for i, p := range n.Pairs {
		if i > 0 {
			w.WriteString(indent)
		}
		w.WriteString(oneLine(p.Key) + ":")
		switch {
		case len(p.Value.Items) > 0:
			w.WriteString("\n" + indent)
			w.value(p.Value, indent)
		case len(p.Value.Pairs) > 0:
			w.WriteString("\n" + inner)
			w.value(p.Value, inner)
		default:
			w.WriteString(" ")
			w.value(p.Value, inner)
		}
	}

	if len(n.Items)+len(n.Pairs) == 0 {
		w.WriteString(leaf(n, indent) + "\n")
	}
}

func leaf(n *Node, indent string) string {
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
		header := "|\n"
		body, ends := strings.CutSuffix(n.Text, "\n")
		if !ends {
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

// ambiguous matches plain text that some reader takes for syntax, a number or a time. Its first line
// covers "? ", document markers, dates and the merge key. The second covers a lone ? or =, and
// numbers, including those with a base prefix, with underscores, or in base 60 (1:30).
var ambiguous = lazyregexp.New(`(?i)^(?:\? |---|\.\.\.|\d{4}-\d\d?-\d\d?(?:$|[t ]+\d))|<<|` +
	`^(?:[?=]|[-+]?(?:0[xob][\da-f_]+|\.inf|\.nan|(?:\d[\d_]*(?::[0-5]?\d)*(?:\.[\d_]*)?|\.[\d_]+)(?:e[-+]?\d+)?))$`)

func oneLine(s string) string {
	_, err := strconv.ParseFloat(s, 64)
	isNumber := err == nil
	unprintable := strings.ContainsFunc(s, func(r rune) bool { return !unicode.IsPrint(r) })
	if isNumber || unprintable || token.IsNeedQuoted(s) || ambiguous.MatchString(s) {
		return strconv.Quote(s)
	}
	return s
}
