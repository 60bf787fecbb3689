package ansibleinventory

// Ansible unquotes an INI file twice. It splits a host's line as a shell would, and then reads
// each value as a Python literal if it is one.

import (
	"errors"
	"strings"

	"fleet/node/lib/lazyregexp"
)

var (
	// wordPart matches plain text, an escaped character or a quoted string.
	wordPart            = lazyregexp.New(`^(?:[^ \t#'"\\]+|\\.|'[^']*'|"(?:[^"\\]|\\.)*")`)
	doubleQuotedEscapes = strings.NewReplacer(`\\`, `\`, `\"`, `"`)

	// A Python literal can be followed by a comment. In any other value, "#" is ordinary text.
	pythonString   = lazyregexp.New(`^('(?:[^'\\]|\\.)*'|"(?:[^"\\]|\\.)*")\s*(?:#.*)?$`)
	pythonConstant = lazyregexp.New(`^(0|[1-9]\d*|True|False)\s*(?:#.*)?$`)
	pythonEscapes  = strings.NewReplacer(`\\`, `\`, `\"`, `"`, `\'`, `'`, `\n`, "\n", `\t`, "\t")
)

// splitWords splits a line as Python's shlex does. An unquoted "#" starts a comment, even within a word.
func splitWords(line string) ([]string, error) {
	var words []string
	for {
		line = strings.TrimLeft(line, " \t")
		if line == "" || line[0] == '#' {
			return words, nil
		}

		word, rest, err := cutWord(line)
		if err != nil {
			return nil, err
		}
		words = append(words, word)
		line = rest
	}
}

// cutWord returns the first word of a line without its quotes, and the rest of the line.
func cutWord(line string) (word, rest string, err error) {
	var unquoted strings.Builder
	for line != "" && !strings.ContainsAny(line[:1], " \t#") {
		part := wordPart.FindString(line)
		if part == "" {
			return "", "", errors.New("a quote is not closed, or the line ends with a backslash")
		}
		line = line[len(part):]

		switch part[0] {
		case '\\':
			part = part[1:]
		case '\'':
			part = withoutQuotes(part)
		case '"':
			part = doubleQuotedEscapes.Replace(withoutQuotes(part))
		}
		unquoted.WriteString(part)
	}
	return unquoted.String(), line, nil
}

// literalValue returns the value of a Python string, integer or boolean, and any other text as it is.
func literalValue(text string) string {
	if match := pythonString.FindStringSubmatch(text); match != nil {
		return pythonEscapes.Replace(withoutQuotes(match[1]))
	}
	if match := pythonConstant.FindStringSubmatch(text); match != nil {
		return match[1]
	}
	return text
}

func withoutQuotes(quoted string) string { return quoted[1 : len(quoted)-1] }
