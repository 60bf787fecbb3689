package document

// A shell does not expand variables in single quotes. This file moves placeholders from there
// into double quotes, where that changes nothing else and the value cannot become code.

import (
	"regexp"
	"slices"
	"strings"

	"mvdan.cc/sh/v3/syntax"
)

var singleQuotedSyntax = regexp.MustCompile("'")

// requote is like places, but also accepts placeholders in single quotes if all of them are only
// data. The script must then be rewritten with the returned replacer, which is otherwise nil.
// before is the result of places.
func (sh shell) requote(script string, m *marks) (places, before []string, _ *strings.Replacer) {
	before = sh.places(script, m)
	quoted := m.quoted // the second call of places can add to m.quoted
	if len(quoted) == 0 {
		return before, before, nil
	}

	replacer := strings.NewReplacer(m.requotes...)
	script = replacer.Replace(script)
	places = sh.places(script, m)
	if slices.ContainsFunc(quoted, func(i int) bool { return places[i] != "" }) {
		return before, before, nil
	}
	data := &scriptData{marks: m, untrusted: quoted}
	if data.check(script, sh.isPowerShell) != nil {
		return before, before, nil
	}

	for _, i := range quoted {
		m.syntax[i] = singleQuotedSyntax
	}
	return places, before, replacer
}

// addRequote records that replacing the text from with to puts placeholder i in double quotes.
func (m *marks) addRequote(i int, from, to string) {
	m.quoted = append(m.quoted, i)
	m.requotes = append(m.requotes, from, to)
}

// requoteBourne closes the single quotes of q around each placeholder. above lists the
// ancestors of q, outermost first.
func (m *marks) requoteBourne(q *syntax.SglQuoted, above []syntax.Node) {
	isExpansion := func(n syntax.Node) bool {
		_, ok := n.(*syntax.ParamExp)
		return ok
	}
	m.each(q.Value, func(i int) {
		switch mark := m.mark(i); {
		case q.Dollar || slices.ContainsFunc(above, isExpansion): // quotes have other rules there
		case q.Value == mark:
			m.addRequote(i, "'"+mark+"'", `"`+mark+`"`)
		case !followsCodeOption(above):
			m.addRequote(i, mark, `'"`+mark+`"'`)
		}
	})
}

// followsCodeOption reports whether the word at the end of nodes may be code for a program that
// is not among the known interpreters, as in mysql -e '...'.
func followsCodeOption(nodes []syntax.Node) bool {
	word, _ := nodes[len(nodes)-1].(*syntax.Word)
	call, ok := nodes[len(nodes)-2].(*syntax.CallExpr)
	if !ok {
		return false
	}
	at := slices.Index(call.Args, word)
	return at > 0 && call.Args[0].Lit() != "echo" && codeOption.MatchString(call.Args[at-1].Lit())
}

// requotePowerShell puts script[from:to], the text of a single-quoted string, in double quotes if
// it means the same there. PowerShell treats typographic quotes like plain ones.
func (m *marks) requotePowerShell(script string, from, to int) {
	text := script[from:to]
	unterminated := to == len(script)
	besideEscapedQuote := strings.HasSuffix(script[:from], "''") || strings.HasPrefix(script[to:], "''")
	if unterminated || besideEscapedQuote || strings.ContainsAny(text, "\"$`\n‘’‚‛“”„") {
		return
	}
	m.each(text, func(i int) {
		m.addRequote(i, "'"+text+"'", `"`+text+`"`)
	})
}

// RefuseRequoted returns the error with which releases before 0.4.0 reject a value in single
// quotes, or nil if a command has no such value.
func RefuseRequoted(d *Document, parameters map[string][]string) error {
	for _, platform := range platforms {
		steps, _ := StepsOf(d, parameters, platform, anyAction) // Bind has reported any error
		for _, s := range steps {
			if s.requoted != nil {
				return s.requoted
			}
		}
	}
	return nil
}
