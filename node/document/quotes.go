package document

// A value with special characters reaches a script in a variable, but a shell does not expand
// variables in single quotes. This file moves such references into double quotes ("requoting"),
// if that changes nothing else and the value cannot become code:
//
//	echo '{{ Name }}'       becomes  echo "{{ Name }}"
//	echo 'Hi {{ Name }}!'   becomes  echo 'Hi '"{{ Name }}"'!'
//
// The code sees each reference as a placeholder (see marks). shell.places returns the "place" of
// each placeholder: "" if a variable is safe there, and otherwise the reason why it is not.

import (
	"regexp"
	"slices"
	"strings"

	"mvdan.cc/sh/v3/syntax"
)

// singleQuotedSyntax matches the only character that is special in single quotes.
var singleQuotedSyntax = regexp.MustCompile("'")

// requote returns the places of a script's placeholders after requoting, and the replacer that the
// caller must apply to the script. If there is nothing to requote, or if any requoted value could be
// executed, the places are those as written and the replacer is nil.
func (sh shell) requote(script string, m *marks) (places []string, _ *strings.Replacer) {
	// sh.places also collects the candidates, through requoteBourne or requotePowerShell. Keep the
	// list as it is now, because the second call can add to it.
	before := sh.places(script, m)
	candidates := m.quoted
	if len(candidates) == 0 {
		return before, nil
	}

	replacer := strings.NewReplacer(m.requotes...)
	rewritten := replacer.Replace(script)
	after := sh.places(rewritten, m)
	isUnsafe := func(i int) bool { return after[i] != "" }
	if slices.ContainsFunc(candidates, isUnsafe) {
		return before, nil
	}

	// Also apply the stricter check for untrusted values, which follows them through variables.
	// Stored documents must keep resolving to the same script, so the tracking cannot change.
	data := &scriptData{marks: m, untrusted: candidates, tracking: TrackDirect}
	if data.check(rewritten, sh.isPowerShell) != nil {
		return before, nil
	}

	// m.syntax lists the special characters where the author put the reference, not where it is now.
	for _, i := range candidates {
		m.syntax[i] = singleQuotedSyntax
	}
	return after, replacer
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
		// Quotes follow other rules in $'...' and inside ${...}.
		if q.Dollar || slices.ContainsFunc(above, isExpansion) {
			return
		}

		mark := m.mark(i)
		switch {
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

	// The -e of echo only enables escapes.
	at := slices.Index(call.Args, word)
	return at > 0 && call.Args[0].Lit() != "echo" && codeOption.MatchString(call.Args[at-1].Lit())
}

// requotePowerShell puts script[from:to], the text of a single-quoted string, in double quotes if
// it means the same there. PowerShell treats typographic quotes like plain ones.
func (m *marks) requotePowerShell(script string, from, to int) {
	text := script[from:to]
	unterminated := to == len(script)
	besideEscapedQuote := strings.HasSuffix(script[:from], "''") || strings.HasPrefix(script[to:], "''")
	hasSpecialCharacter := strings.ContainsAny(text, "\"$`\n‘’‚‛“”„")
	if unterminated || besideEscapedQuote || hasSpecialCharacter {
		return
	}

	m.each(text, func(i int) {
		m.addRequote(i, "'"+text+"'", `"`+text+`"`)
	})
}
