package folder

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"fleet/node/lib/lazyregexp"
)

// This file parses .env files. They have no standard, so the parser follows the
// rules that shells, Docker Compose and the dotenv libraries share, keeps the text
// as written where those disagree, and reports each such line. The Go libraries
// drop undefined variables silently and know no line numbers.
//
// Messages never quote the file: any part of a line may be a password.

// envEntry is one assignment.
type envEntry struct {
	name, value string
	line        int
	warnings    []string          // warnings about syntax that other tools read differently
	uses        map[string]string // referenced variables, with their values at this line
}

const envBlanks = " \t\v\f\u0085\u00a0"

var (
	// envAssignment matches "NAME=", "NAME:" or "export NAME=", and captures the name.
	envAssignment = lazyregexp.New(`^(?:export[` + envBlanks + `]+)?([\pL\pN_.][\pL\pN_. -]*?)[` + envBlanks + `]*[=:]`)

	// envCommands matches what starts another command or assignment in a shell.
	envCommands = lazyregexp.New(`;|\s(&&|\|\||[A-Za-z_]\w*=)`)

	envComment  = regexp.MustCompile(`[` + envBlanks + `]#`)
	windowsPath = lazyregexp.New(`^[A-Za-z]:\\[^\\]`)
)

type envParser struct {
	rest     string            // the text that has not been read yet
	values   map[string]string // the variables that earlier lines define
	warnings []string          // warnings for the current assignment
	uses     map[string]string // variables referenced by the current assignment
	expanded int               // bytes that references have added
}

// parseEnv returns the assignments of a file in order.
func parseEnv(text string) ([]envEntry, error) {
	p := &envParser{rest: text, values: map[string]string{}}
	var entries []envEntry
	line := 1
	counted := 0 // the offset up to which line breaks have been counted
	for {
		p.rest = strings.TrimLeft(p.rest, envBlanks+"\r\n")
		if p.rest == "" {
			return entries, nil
		}
		if p.rest[0] == '#' {
			p.readRestOfLine()
			continue
		}

		at := len(text) - len(p.rest)
		line += strings.Count(text[counted:at], "\n")
		counted = at
		if len(entries) == maxEntries {
			return nil, fmt.Errorf("line %d: the file has more than %d variables", line, maxEntries)
		}

		entry, err := p.readAssignment(line)
		if err != nil {
			return nil, fmt.Errorf("line %d: %w", line, err)
		}
		entries = append(entries, entry)
	}
}

// readAssignment reads NAME=VALUE, and defines that variable for later lines.
func (p *envParser) readAssignment(line int) (envEntry, error) {
	m := envAssignment.FindStringSubmatch(p.rest)
	if m == nil {
		return envEntry{}, errors.New("expected NAME=VALUE")
	}
	name := m[1]
	p.rest = p.rest[len(m[0]):]

	p.warnings = nil
	p.uses = map[string]string{}
	value, err := p.readValue()
	if err != nil {
		return envEntry{}, err
	}
	p.values[name] = value
	return envEntry{name: name, value: value, line: line, warnings: p.warnings, uses: p.uses}, nil
}

// readRestOfLine consumes the text before the next line break.
func (p *envParser) readRestOfLine() (line string) {
	end := strings.IndexAny(p.rest, "\r\n")
	if end < 0 {
		end = len(p.rest)
	}
	line, p.rest = p.rest[:end], p.rest[end:]
	return line
}

func (p *envParser) warn(text string) {
	if !slices.Contains(p.warnings, text) {
		p.warnings = append(p.warnings, text)
	}
}

func (p *envParser) readValue() (string, error) {
	trimmed := strings.TrimLeft(p.rest, envBlanks)
	if strings.HasPrefix(trimmed, `'`) || strings.HasPrefix(trimmed, `"`) {
		p.rest = trimmed
		return p.readQuoted()
	}

	text := p.readRestOfLine()
	if match := envComment.FindStringIndex(text); match != nil {
		start, end := match[0], match[1]
		comment := text[end:]
		text = text[:start]

		// Without a space after it, the # may have been meant as part of the value.
		if comment != "" && comment == strings.TrimLeft(comment, envBlanks) {
			p.warn("the text from # on was read as a comment")
		}
	}
	if envCommands.MatchString(text) {
		p.warn("the rest of the line was read as one value, but a shell would end it at a semicolon or space")
	}
	return p.expand(strings.Trim(text, envBlanks), nil) // only double quotes have escapes
}

// readQuoted reads a quoted value, and any comment after it.
func (p *envParser) readQuoted() (string, error) {
	value, lastQuote, err := p.readQuotedParts()
	if err != nil {
		return "", err
	}

	after := strings.TrimLeft(p.rest, envBlanks)
	endsLine := after == "" || after[0] == '#' || after[0] == '\r' || after[0] == '\n'
	if !endsLine {
		// As in a shell, another assignment can follow after a space.
		separated := after != p.rest
		if !separated || !envAssignment.MatchString(after) {
			return "", errors.New(`text follows the closing quote: write a quote inside a value as \" in double quotes`)
		}
		return value, nil
	}
	p.readRestOfLine()

	// A CRLF is part of the value only if the file does not use CRLF line endings. The end of this
	// assignment shows which it uses. readQuotedParts has already converted the parts in double quotes.
	endsWithLF := strings.HasPrefix(p.rest, "\n")
	if !endsWithLF && lastQuote == '\'' {
		value = strings.ReplaceAll(value, "\r\n", "\n")
	}
	return value, nil
}

// readQuotedParts joins adjacent quoted parts as a shell does. "fleet param env" relies on that to
// write a single quote. For example, these three parts give "it's":
//
//	'it'\''s'
//
// lastQuote is the quote character of the last part, or 0 if that part is \'.
func (p *envParser) readQuotedParts() (value string, lastQuote byte, err error) {
	var b strings.Builder
	for p.rest != "" {
		if strings.HasPrefix(p.rest, `\'`) {
			b.WriteByte('\'')
			p.rest = p.rest[2:]
			lastQuote = 0
			continue
		}

		// A doubled quote may be meant as an escape, so stop there and let the caller reject it.
		quote := p.rest[0]
		isQuote := quote == '\'' || quote == '"'
		if !isQuote || quote == lastQuote {
			break
		}

		part, err := p.readQuotedPart()
		if err != nil {
			return "", 0, err
		}
		b.WriteString(part)
		lastQuote = quote
	}
	return b.String(), lastQuote, nil
}

// readQuotedPart reads from an opening quote to its closing quote. Text in single quotes is literal.
func (p *envParser) readQuotedPart() (string, error) {
	quote := p.rest[0]
	end := closingQuote(p.rest)
	if end < 0 {
		return "", errors.New("the closing quote is missing")
	}
	part := p.rest[1:end]
	p.rest = p.rest[end+1:]
	if quote == '\'' {
		return part, nil
	}

	part = strings.ReplaceAll(part, "\r\n", "\n")
	if windowsPath.MatchString(part) {
		p.warn(`it looks like a Windows path, but \n, \r and \t are escapes in double quotes`)
	}
	return p.expand(part, envEscapes)
}

// closingQuote returns the index of the quote that closes the one at the start of text, or -1.
func closingQuote(text string) int {
	quote := text[0]
	for i := 1; i < len(text); i++ {
		if text[i] == quote {
			return i
		}
		if quote == '"' && text[i] == '\\' {
			i++ // only double quotes have escapes
		}
	}
	return -1
}
