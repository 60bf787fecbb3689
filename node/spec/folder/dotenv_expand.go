package folder

// This file expands the backslash escapes and variables in a value of a .env file. For example, after
// HOST=db, the value "${HOST}:5432" becomes db:5432. Syntax that it does not support, such as
// $(command), is kept as written and produces a warning.

import (
	"fmt"
	"strings"

	"fleet/node/lib/lazyregexp"
)

const envUnsupported = "a $ was kept as written, because this form of ${...} is not supported"

// envEscapes are the backslash escapes in double quotes.
var envEscapes = map[byte]string{'n': "\n", 'r': "\r", 't': "\t", '"': `"`, '\'': `'`, '\\': `\`, '`': "`", '\n': ""}

// readEscape reads the escape at the start of text, and returns its value and length in bytes.
func (p *envParser) readEscape(text string, escapes map[byte]string) (string, int) {
	if len(text) > 1 {
		if escaped, ok := escapes[text[1]]; ok {
			return escaped, 2
		}
	}
	p.warn("a backslash was kept as written")
	return `\`, 1
}

// expand replaces \$, the given escapes, and references to variables that earlier lines define.
func (p *envParser) expand(text string, escapes map[byte]string) (string, error) {
	var b strings.Builder
	for text != "" {
		part, size := text[:1], 1 // what to write, and how many bytes of text it replaces
		switch {
		case strings.HasPrefix(text, `\$`):
			part, size = "$", 2
		case text[0] == '\\':
			part, size = p.readEscape(text, escapes)
		case text[0] == '`' || strings.HasPrefix(text, "$("):
			p.warn("a command substitution was kept as written")
		case strings.HasPrefix(text, "$$"):
			part, size = "$$", 2
			p.warn("$$ was kept as written")
		case text[0] == '$' && len(text) > 1:
			part, size = p.expandReference(text)
			p.expanded += len(part)
			if p.expanded > maxExpansion {
				return "", fmt.Errorf("variables expand to more than %d MiB", maxExpansion>>20)
			}
		}
		b.WriteString(part)
		text = text[size:]
	}
	return b.String(), nil
}

// maxExpansion limits the bytes that variable expansion can add to a file.
const maxExpansion = 16 << 20

// envReference matches $NAME, ${NAME} or ${NAME:-word}. It captures a bare name, a name in
// braces, the operator (-, +, :- or :+) and the word.
var envReference = lazyregexp.New(`^\$(?:(\w+)|\{([\w.]+)(?:(:?[-+])([^${}]*))?\})`)

// expandReference expands the $ reference at the start of text, and returns its value and length in bytes.
// If it cannot expand the reference, it consumes only the $, so the text stays as written.
//
// The operators are those of a shell. For a variable that is defined, they give:
//
//	                 if A has text    if A is empty
//	$A, ${A-word}    that text        nothing
//	${A:-word}       that text        word
//	${A+word}        word             word
//	${A:+word}       word             nothing
func (p *envParser) expandReference(text string) (string, int) {
	m := envReference.FindStringSubmatch(text)
	if m == nil {
		if text[1] == '{' {
			p.warn(envUnsupported)
		}
		return "$", 1
	}

	length := len(m[0])
	name := m[1] + m[2] // bare or in braces; the other group is empty
	operator, word := m[3], m[4]
	value, defined := p.values[name]
	if !defined {
		p.warn("a $ was kept as written, because it names no variable that an earlier line defines")
		return "$", 1
	}

	switch {
	case operator == "", operator == "-", operator == ":-" && value != "":
		p.uses[name] = value
		return value, length
	case operator == ":+" && value == "":
		return "", length
	case strings.ContainsAny(word, "\\'\"`"): // a shell would interpret these
		p.warn(envUnsupported)
		return "$", 1
	}
	return word, length
}
