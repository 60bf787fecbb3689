package document

import (
	"fmt"
	"path"
	"regexp"
	"slices"
	"strings"

	"mvdan.cc/sh/v3/syntax"

	"fleet/node/fleet"
)

// shell describes a script language.
type shell struct {
	// read returns the expression that reads an environment variable.
	read func(variable string) string

	// places describes the context of each placeholder in a script. The description is "" where a
	// variable would be expanded and treated only as data.
	places func(script string, m *marks) []string

	isPowerShell bool
}

var (
	bourne = shell{
		read:   func(v string) string { return "${" + v + "}" },
		places: bournePlaces,
	}
	powerShell = shell{
		read:         func(v string) string { return "${env:" + v + "}" },
		places:       powerShellPlaces,
		isPowerShell: true,
	}
)

// asCommand describes the command name position. A variable there is split into words, but
// never parsed as a script.
const asCommand = "in the position of a command name"

// marks are the placeholders that replace references while a script is analyzed. They are
// alphanumeric, so the script parses as it would with safe values.
type marks struct {
	prefix string
	names  []string // parameter name of each placeholder

	// syntax matches, for each placeholder, the values whose meaning as script text differs from
	// their meaning in a variable. shell.places sets it.
	syntax []*regexp.Regexp

	// quoted lists the placeholders in single quotes that requotes, pairs of old and new text, put
	// in double quotes. shell.places sets both.
	quoted   []int
	requotes []string
}

// Characters that a shell interprets in script text, by context.
var (
	anySyntax      = regexp.MustCompile(`(?s).`)
	unquotedSyntax = regexp.MustCompile("[\"'`$\\\\;&|<>()\n]|(^|\\s)[#~]|\\{.*(,|\\.\\.).*\\}")
	quotedSyntax   = regexp.MustCompile("[\"`$]|\\\\([\\\\\n]|$)")
	heredocSyntax  = regexp.MustCompile("[`$]|\\\\([\\\\\n]|$)")
	commentSyntax  = regexp.MustCompile("\n")
)

// syntaxBelow returns a pattern for the characters that a Bourne shell interprets in a literal
// with these ancestors.
func syntaxBelow(above []syntax.Node) *regexp.Regexp {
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

const markPrefix = "Xmark"

// newMarks chooses a placeholder prefix that does not occur in lines.
func newMarks(lines []any) *marks {
	m := &marks{prefix: markPrefix}
	containsPrefix := func(line any) bool {
		text, _ := line.(string)
		return strings.Contains(text, m.prefix)
	}
	for slices.ContainsFunc(lines, containsPrefix) {
		// Hashing keeps the length fixed for any input.
		m.prefix = markPrefix + fleet.Sum([]byte(m.prefix + asText(lines))).String()[:16]
	}
	return m
}

func (m *marks) mark(i int) string { return fmt.Sprintf("%s%dx", m.prefix, i) }

func (m *marks) add(name string) string {
	m.names = append(m.names, name)
	m.syntax = append(m.syntax, anySyntax)
	return m.mark(len(m.names) - 1)
}

// each calls f with the index of each placeholder in text.
func (m *marks) each(text string, f func(i int)) {
	if !strings.Contains(text, m.prefix) {
		return
	}
	for i := range m.names {
		if strings.Contains(text, m.mark(i)) {
			f(i)
		}
	}
}

// everywhere returns the same context description for every placeholder.
func (m *marks) everywhere(place string) []string {
	return slices.Repeat([]string{place}, len(m.names))
}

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

func bournePlaces(script string, m *marks) (places []string) {
	const unreadable = "in a script that cannot be parsed"
	defer func() {
		if recover() != nil { // a parser bug must not crash the agent
			places = m.everywhere(unreadable)
		}
	}()

	if first, _, _ := strings.Cut(script, "\n"); strings.HasPrefix(first, "#!") {
		words := strings.Fields(first[2:])
		if len(words) > 1 && path.Base(words[0]) == "env" {
			words = slices.DeleteFunc(words[1:], func(w string) bool { return strings.HasPrefix(w, "-") })
		}
		if len(words) > 0 && !slices.Contains(shells, path.Base(words[0])) {
			return m.everywhere("in a script for " + clip(path.Base(words[0])))
		}
	}

	substitutions := strings.Count(script, "$(") + strings.Count(script, "$[") + strings.Count(script, "<(")
	if substitutions > maxNested {
		return m.everywhere(unreadable)
	}
	brackets := strings.Count(script, "(") + strings.Count(script, "[") + strings.Count(script, "{")
	if len(script) > maxParsed || brackets > maxBrackets {
		return m.everywhere("in a script that is too large to be checked")
	}

	file, err := syntax.NewParser(syntax.KeepComments(true), syntax.Variant(syntax.LangBash)).Parse(strings.NewReader(script), "")
	if err != nil {
		return m.everywhere(fmt.Sprintf("%s (%s)", unreadable, shorten(err.Error(), maxText)))
	}
	return parsedPlaces(file, m)
}

// parsedPlaces is bournePlaces for a parsed script.
func parsedPlaces(file *syntax.File, m *marks) []string {
	// A placeholder is unsafe unless the walk finds it in a safe context.
	places := m.everywhere("where the shell does not expand variables")
	var above []syntax.Node
	syntax.Walk(file, func(n syntax.Node) bool {
		switch n := n.(type) {
		case nil:
			above = above[:len(above)-1]
			return true
		case *syntax.SglQuoted:
			m.each(n.Value, func(i int) { places[i] = "in single quotes, where the shell does not expand variables" })
			m.requoteBourne(n, above)
		case *syntax.Comment:
			m.each(n.Text, func(i int) {
				places[i] = ""
				m.syntax[i] = commentSyntax
			})
		case *syntax.Lit:
			m.each(n.Value, func(i int) {
				places[i] = literalPlace(n, above, places[i])
				m.syntax[i] = syntaxBelow(above)

				before, _, _ := strings.Cut(n.Value, m.mark(i))
				backslashes := len(before) - len(strings.TrimRight(before, `\`))
				if backslashes%2 == 1 {
					places[i] = "after a backslash, where the shell does not expand variables"
				}
			})
		}
		above = append(above, n)
		return true
	})
	return places
}

// literalPlace describes the context of a placeholder in lit. above lists the ancestors of
// lit, outermost first.
func literalPlace(lit *syntax.Lit, above []syntax.Node, other string) string {
	var word *syntax.Word // the word that contains the literal
	for i, n := range slices.Backward(above) {
		switch n := n.(type) {
		case *syntax.DblQuoted:
			continue
		case *syntax.Word:
			if word == nil {
				word = n
			}
			continue
		case *syntax.ArithmExp, *syntax.ArithmCmd, *syntax.LetClause, *syntax.CStyleLoop,
			*syntax.BinaryArithm, *syntax.UnaryArithm, *syntax.ParenArithm:
			return "in an arithmetic expression, where the shell would evaluate it"
		case *syntax.BinaryTest:
			if n.Op >= syntax.TsEql && n.Op <= syntax.TsGtr {
				return "in a numeric comparison, where the shell would evaluate it"
			}
		case *syntax.Redirect:
			if n.Hdoc != word {
				break
			}
			if quoted(n.Word) {
				return "in a here-document with a quoted delimiter, where the shell does not expand variables"
			}
			if stmt, ok := above[i-1].(*syntax.Stmt); ok {
				if call, ok := stmt.Cmd.(*syntax.CallExpr); ok {
					if name := interpreter(call.Args); name != "" {
						return "in the input of " + name + ", which would run it as code"
					}
				}
			}
		case *syntax.CallExpr:
			at := slices.Index(n.Args, word)
			if at == 0 {
				return asCommand
			}

			name := interpreter(n.Args[:max(at, 0)])
			if name == "" {
				break
			}
			mayBeCode := !isWholeWord(word, lit) || takesCode(n.Args[at-1])
			if mayBeCode && !setsAwkVariable(n, at) {
				return "in an argument of " + name + ", which would run it as code"
			}
		}
		break //nolint:staticcheck // only the first ancestor outside the word matters
	}

	if word == nil {
		return other
	}
	return ""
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
		return len(q.Parts) == 1 && q.Parts[0] == lit && !strings.ContainsFunc(lit.Value, harmful)
	}
	return w.Parts[0] == lit
}

// takesCode reports whether the argument after w may be run as code, because w is an
// interpreter or an option such as -c.
func takesCode(w *syntax.Word) bool {
	s := w.Lit()
	isCodeOption := strings.HasPrefix(s, "-") && strings.ContainsAny(s[len(s)-1:], "ceErl")
	return isCodeOption || slices.Contains(interpreters, path.Base(s))
}

// powerShellPlaces implements shell.places for PowerShell. It recognizes comments,
// here-strings, and single- and double-quoted strings with their escapes.
func powerShellPlaces(script string, m *marks) []string {
	places := m.everywhere("")
	end := "" // terminator of the open quote
	from := 0 // offset of its content
	closeQuote := func(to int) {
		if end == "'" || end == "\n'@" {
			m.each(script[from:to], func(i int) { places[i] = "in single quotes, where PowerShell does not expand variables" })
			if end == "'" {
				m.requotePowerShell(script, from, to)
			}
		} else if end != "" {
			m.each(script[from:to], func(i int) { m.syntax[i] = quotedSyntax })
		}
	}

	for i := 0; i < len(script); {
		rest := script[i:]
		if end != "" {
			switch {
			case end == `"` && rest[0] == '`':
				i += 2
			case strings.HasPrefix(rest, end):
				closeQuote(i)
				i += len(end)
				end = ""
			default:
				i++
			}
			continue
		}

		opened := 1
		switch {
		case rest[0] == '`':
			opened = 2
		case strings.HasPrefix(rest, "<#"):
			end = "#>"
		case rest[0] == '#':
			end = "\n"
		case strings.HasPrefix(rest, "@'"), strings.HasPrefix(rest, `@"`):
			end = "\n" + rest[1:2] + "@"
			opened = 2
		case rest[0] == '\'', rest[0] == '"':
			end = rest[:1]
		}
		i += opened
		from = i
	}
	closeQuote(len(script))
	return places
}
