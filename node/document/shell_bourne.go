package document

// This file decides where a script for sh or bash can safely read a parameter from an environment
// variable. The script has a placeholder (see marks) for each reference to a parameter. Each
// placeholder gets a "place": safePlace if a variable is only data there, and otherwise a phrase for
// an error message.
//
// The place follows from the ancestors of the placeholder in the syntax tree. For example, in
//
//	sh -c "Xmark0x"
//
// the placeholder is a Lit, and its ancestors are File, Stmt, CallExpr, Word and DblQuoted. The
// first node outside the word, here the call of sh, determines how the value is used.

import (
	"fmt"
	"path"
	"regexp"
	"slices"
	"strings"

	"mvdan.cc/sh/v3/syntax"
)

// shells lists the shells whose syntax bournePlaces understands.
var shells = []string{"sh", "bash", "dash", "ash", "ksh", "zsh"}

// interpreters execute an argument or their standard input, so a value there would be code.
var interpreters = append([]string{
	"eval", "source", "su", "ssh", "awk", "gawk", "mawk", "sed", "perl", "python", "python2", "python3", "ruby", "node", "php", "pwsh", "trap",
}, shells...)

// maxNested limits the substitutions in a script, because the parser is quadratic in their nesting.
const maxNested = 2000

// The parser uses up to 4 KB of stack for each open bracket, and recover does not catch an overflow.
const (
	maxBrackets = 16_000
	maxParsed   = 256 << 10 // bytes; no log entry is larger
)

// bournePlaces implements shell.places for sh and its relatives. If it cannot analyze the script,
// every placeholder gets an unsafe place.
func bournePlaces(script string, m *marks) (places []string) {
	const unreadable = "in a script that cannot be parsed"
	defer func() {
		if recover() != nil { // a parser bug must not crash the agent
			places = m.everywhere(unreadable)
		}
	}()

	if name := shebangProgram(script); name != "" && !slices.Contains(shells, name) {
		return m.everywhere(inScriptFor + clip(name))
	}

	substitutions := strings.Count(script, "$(") + strings.Count(script, "$[") + strings.Count(script, "<(")
	if substitutions > maxNested {
		return m.everywhere(unreadable)
	}
	brackets := strings.Count(script, "(") + strings.Count(script, "[") + strings.Count(script, "{")
	if len(script) > maxParsed || brackets > maxBrackets {
		return m.everywhere("in a script that is too large to be checked")
	}

	parser := syntax.NewParser(syntax.KeepComments(true), syntax.Variant(syntax.LangBash))
	file, err := parser.Parse(strings.NewReader(script), "")
	if err != nil {
		return m.everywhere(fmt.Sprintf("%s (%s)", unreadable, shorten(err.Error(), maxText)))
	}
	return parsedPlaces(file, m)
}

// shebangProgram returns the name of the program that a script's #! line runs, directly or
// through env, or "" if there is none.
func shebangProgram(script string) string {
	first, _, _ := strings.Cut(script, "\n")
	command, ok := strings.CutPrefix(first, "#!")
	if !ok {
		return ""
	}

	words := strings.Fields(command)
	if len(words) > 1 && path.Base(words[0]) == "env" {
		words = slices.DeleteFunc(words[1:], func(w string) bool { return strings.HasPrefix(w, "-") })
	}
	if len(words) == 0 {
		return ""
	}
	return path.Base(words[0])
}

// parsedPlaces is bournePlaces for a parsed script.
func parsedPlaces(file *syntax.File, m *marks) []string {
	// A placeholder is unsafe unless the walk finds it in a safe context.
	places := m.everywhere("where the shell does not expand variables")
	var above []syntax.Node // the ancestors of the current node, outermost first
	syntax.Walk(file, func(n syntax.Node) bool {
		if n == nil { // the walk has finished a node's children
			above = above[:len(above)-1]
			return true
		}
		m.recordPlaces(places, n, above)
		above = append(above, n)
		return true
	})
	return places
}

// recordPlaces updates places and m for the placeholders in the text of a node itself, and not in
// its children. above lists the node's ancestors.
func (m *marks) recordPlaces(places []string, node syntax.Node, above []syntax.Node) {
	switch n := node.(type) {
	case *syntax.SglQuoted:
		m.each(n.Value, func(i int) { places[i] = "in single quotes, where the shell does not expand variables" })
		m.requoteBourne(n, above)
	case *syntax.Comment:
		m.each(n.Text, func(i int) {
			places[i] = safePlace
			m.syntax[i] = commentSyntax
		})
	case *syntax.Lit:
		m.each(n.Value, func(i int) {
			places[i] = literalPlace(n, above, places[i])
			m.syntax[i] = metacharacterPattern(above)
			_, outside := enclosingWord(above)
			m.owners[i] = outside[len(outside)-1]
			if isEscapedIn(n.Value, m.mark(i)) {
				places[i] = "after a backslash, where the shell does not expand variables"
			}
		})
	}
}

// metacharacterPattern returns a pattern for the characters that a Bourne shell interprets in a literal
// with these ancestors.
func metacharacterPattern(above []syntax.Node) *regexp.Regexp {
	switch parent := above[len(above)-1].(type) {
	case *syntax.DblQuoted:
		return quotedSyntax
	case *syntax.Word:
		if r, ok := above[len(above)-2].(*syntax.Redirect); ok && r.Hdoc == parent {
			return heredocSyntax
		}
	}
	return unquotedSyntax
}

// isEscapedIn reports whether mark follows an odd number of backslashes in text.
func isEscapedIn(text, mark string) bool {
	before, _, _ := strings.Cut(text, mark)
	backslashes := len(before) - len(strings.TrimRight(before, `\`))
	return backslashes%2 == 1
}

// literalPlace describes the context of a placeholder in lit. above lists the ancestors of
// lit, outermost first. It returns other if lit is not part of a word and nothing else applies.
func literalPlace(lit *syntax.Lit, above []syntax.Node, other string) string {
	word, outside := enclosingWord(above)
	if place := wordPlace(lit, word, outside); place != safePlace {
		return place
	}
	if word == nil {
		return other
	}
	return safePlace
}

// enclosingWord splits the ancestors of a literal into the word that contains it, which may be
// nil, and the nodes outside that word and its double quotes.
func enclosingWord(above []syntax.Node) (word *syntax.Word, outside []syntax.Node) {
	for i, n := range slices.Backward(above) {
		switch n := n.(type) {
		case *syntax.DblQuoted:
			continue
		case *syntax.Word:
			if word == nil {
				word = n
			}
		default:
			return word, above[:i+1]
		}
	}
	return word, nil
}

// wordPlace describes why the innermost node outside a word makes lit unsafe, or returns safePlace.
func wordPlace(lit *syntax.Lit, word *syntax.Word, outside []syntax.Node) string {
	switch n := outside[len(outside)-1].(type) { // outside has at least the file
	case *syntax.ArithmExp, *syntax.ArithmCmd, *syntax.LetClause, *syntax.CStyleLoop,
		*syntax.BinaryArithm, *syntax.UnaryArithm, *syntax.ParenArithm:
		return inArithmetic
	case *syntax.BinaryTest:
		if n.Op >= syntax.TsEql && n.Op <= syntax.TsGtr { // -eq, -ne, -le, -ge, -lt and -gt
			return "in a numeric comparison, where the shell would evaluate it"
		}
	case *syntax.Redirect:
		if n.Hdoc == word {
			return hereDocumentPlace(n, outside[len(outside)-2])
		}
	case *syntax.CallExpr:
		return callPlace(n, word, lit)
	}
	return safePlace
}

// hereDocumentPlace is wordPlace for the text of a here-document.
func hereDocumentPlace(redirect *syntax.Redirect, parent syntax.Node) string {
	if quoted(redirect.Word) {
		return "in a here-document with a quoted delimiter, where the shell does not expand variables"
	}

	stmt, ok := parent.(*syntax.Stmt)
	if !ok {
		return safePlace
	}
	call, ok := stmt.Cmd.(*syntax.CallExpr)
	if !ok {
		return safePlace
	}
	if name := interpreter(call.Args); name != "" {
		return "in the input of " + name + runAsCode
	}
	return safePlace
}

// callPlace is wordPlace for the name or an argument of a command.
func callPlace(call *syntax.CallExpr, word *syntax.Word, lit *syntax.Lit) string {
	at := slices.Index(call.Args, word)
	if at == 0 {
		return asCommand
	}

	// Any earlier word can be the interpreter, as in: sudo sh -c "VALUE".
	earlierWords := call.Args[:max(at, 0)] // none if word is not an argument
	name := interpreter(earlierWords)
	if name == "" {
		return safePlace
	}

	// A whole argument after the program is data, as in: python3 tool.py "VALUE".
	mayBeCode := !isWholeWord(word, lit) || takesCode(call.Args[at-1])
	if mayBeCode && !setsAwkVariable(call, at) {
		return inArgumentOf + name + runAsCode
	}
	return safePlace
}

// quoted reports whether a word has quotes.
func quoted(w *syntax.Word) bool {
	return slices.ContainsFunc(w.Parts, func(p syntax.WordPart) bool {
		lit, ok := p.(*syntax.Lit)
		return !ok || strings.Contains(lit.Value, `\`)
	})
}

// interpreter returns the first of words that names an interpreter, or "".
func interpreter(words []*syntax.Word) string {
	for _, w := range words {
		if name := path.Base(w.Lit()); slices.Contains(interpreters, name) {
			return name
		}
	}
	return ""
}

// isWholeWord reports whether lit is the entire word, quoted or not.
func isWholeWord(w *syntax.Word, lit *syntax.Lit) bool {
	if len(w.Parts) != 1 {
		return false
	}
	if q, ok := w.Parts[0].(*syntax.DblQuoted); ok {
		return len(q.Parts) == 1 && q.Parts[0] == lit && !strings.ContainsFunc(lit.Value, isUnsafeRune)
	}
	return w.Parts[0] == lit
}

// takesCode reports whether the argument after w may be run as code, because w is an
// interpreter or an option such as sh -c, perl -e or php -r. Options can be combined, as in
// sh -xc, so the last letter decides.
func takesCode(w *syntax.Word) bool {
	s := w.Lit()
	isCodeOption := strings.HasPrefix(s, "-") && strings.ContainsAny(s[len(s)-1:], "ceErl")
	return isCodeOption || slices.Contains(interpreters, path.Base(s))
}
