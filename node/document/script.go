package document

// This file composes runbook scripts. Their values follow the same rules as document parameters.

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"fleet/node/lib/lazyregexp"
)

// ScriptPart is a piece of a script line: literal text if Name is empty, and otherwise the
// value of the reference Name.
type ScriptPart struct {
	Text, Name string
	Untrusted  bool // the value comes from a host, an event or stored data
}

// Script is a script whose lines are split into literal text and substituted values.
type Script struct {
	Lines      [][]ScriptPart
	PowerShell bool
	Untrusted  []string // environment variables with untrusted values
}

// IsHarmless reports whether a value has no character that a shell or language interprets.
func IsHarmless(value string) bool { return !strings.ContainsFunc(value, harmful) }

var hereDocument = lazyregexp.New(`<<-?[ \t]*["'\\]?([^\s"';&|<>()]+)`)

// marked returns the script's lines with a placeholder for each value that is not inserted as
// text, and those values by placeholder index.
func (s *Script) marked(isText func(*ScriptPart) bool) (lines []string, m *marks, values []*ScriptPart) {
	texts := s.pastedLines()
	m = newMarks(texts)

	// A value that equals a here-document delimiter must not be pasted, even if it is harmless.
	delimiters := hereDocumentDelimiters(texts)
	pastes := func(p *ScriptPart) bool {
		if p.Untrusted {
			return false
		}
		harmless := IsHarmless(p.Text) && !delimiters[p.Text]
		return harmless || isText(p)
	}

	for _, line := range s.Lines {
		var text strings.Builder
		for i := range line {
			if p := &line[i]; p.Name == "" || pastes(p) {
				text.WriteString(p.Text)
			} else {
				text.WriteString(m.add(p.Name))
				values = append(values, p)
			}
		}
		lines = append(lines, text.String())
	}
	return lines, m, values
}

// pastedLines returns the script's lines with every value inserted as text.
func (s *Script) pastedLines() (texts []any) {
	for _, line := range s.Lines {
		var all strings.Builder
		for _, p := range line {
			all.WriteString(p.Text)
		}
		texts = append(texts, all.String())
	}
	return texts
}

func hereDocumentDelimiters(lines []any) map[string]bool {
	delimiters := map[string]bool{}
	for _, line := range lines {
		for _, found := range hereDocument.FindAllStringSubmatch(asText(line), -1) {
			delimiters[found[1]] = true
		}
	}
	return delimiters
}

// wholeLines returns the values that are alone on a line, unless that line is data, as in a here-document.
func (s *Script) wholeLines(sh shell) (whole []*ScriptPart, err error) {
	lines, m, values := s.marked(func(*ScriptPart) bool { return false })
	if len(values) > maxScriptValues {
		return nil, fmt.Errorf("the script has %d references that need a variable; the limit is %d", len(values), maxScriptValues)
	}
	if len(values) == 0 {
		return nil, nil
	}

	script := strings.Join(lines, "\n") + "\n"
	places := sh.places(script, m)
	continued := false // the previous line ends in a backtick, which continues it in PowerShell
	for line := range strings.SplitSeq(script, "\n") {
		m.each(line, func(i int) {
			isCode := places[i] == asCommand || strings.HasPrefix(places[i], "in a script for ") || strings.HasSuffix(places[i], "run it as code")
			if s.PowerShell {
				isCode = places[i] == "" && m.syntax[i] != quotedSyntax
			}
			if isCode && !continued && strings.TrimSpace(line) == m.mark(i) {
				whole = append(whole, values[i])
			}
		})
		continued = s.PowerShell && strings.HasSuffix(strings.TrimRight(line, "\r"), "`")
	}
	return whole, nil
}

// Compose returns the lines of the script, and the variables ("NAME=value") that they read. A
// value is inserted as text only if it is trusted, and is either free of special characters or
// a whole line of code.
func (s *Script) Compose() (lines, env []string, err error) {
	sh := bourne
	if s.PowerShell {
		sh = powerShell
	}

	whole, err := s.wholeLines(sh)
	if err != nil {
		return nil, nil, err
	}
	lines, m, values := s.marked(func(p *ScriptPart) bool { return slices.Contains(whole, p) })
	if len(values)+len(s.Untrusted) == 0 {
		return lines, nil, nil
	}

	iterated, err := s.checkValues(strings.Join(lines, "\n")+"\n", sh, m, values)
	if err != nil {
		return nil, nil, err
	}

	// All references to one name share a variable. Variables are numbered from 1, in order of first use.
	var names, replacements []string
	for i, p := range values {
		if !slices.Contains(names, p.Name) {
			names = append(names, p.Name)
			env = append(env, fmt.Sprintf("%s%d=%s", scriptVariable, len(names), p.Text))
		}
		read := sh.read(fmt.Sprint(scriptVariable, slices.Index(names, p.Name)+1))
		if p.Untrusted && m.syntax[i] == unquotedSyntax && !slices.Contains(iterated, i) {
			read = `"` + read + `"` // unquoted, the value could inject arguments
		}
		replacements = append(replacements, m.mark(i), read)
	}

	replacer := strings.NewReplacer(replacements...)
	for i := range lines {
		lines[i] = replacer.Replace(lines[i])
	}
	return lines, env, nil
}

// checkValues fails if a script could execute the value of a placeholder. It returns the
// placeholders that a for loop iterates over.
func (s *Script) checkValues(script string, sh shell, m *marks, values []*ScriptPart) (iterated []int, _ error) {
	data := &scriptData{marks: m, variables: slices.Clone(s.Untrusted)}
	special := &scriptData{marks: m} // user-supplied values, possibly from the operator who started a delegated runbook
	var interpreter string
	if s.PowerShell {
		interpreter = powerShellInterpreter.FindString(script)
	}

	for i, where := range sh.places(script, m) {
		switch p := values[i]; {
		case p.Untrusted && where != "":
			return nil, untrustedAt("{{ "+p.Name+" }}", where)
		case p.Untrusted:
			data.untrusted = append(data.untrusted, i)
		case !allowsVariable(where, p.Text):
			return nil, specialAt("{{ "+p.Name+" }}", where)
		case !isWords(p.Text) && !s.PowerShell:
			special.untrusted = append(special.untrusted, i)
		case s.PowerShell && interpreter != "" && !isWords(strings.ReplaceAll(p.Text, `\`, "/")):
			// This is looser than checkPowerShell, which would reject too many file paths.
			return nil, specialAt("{{ "+p.Name+" }}", usedInPowerShell(interpreter))
		}
	}

	if err := data.check(script, s.PowerShell); err != nil {
		return nil, err
	}
	if err := special.check(script, s.PowerShell); err != nil {
		if at, ok := errors.AsType[*placeError](err); ok {
			err = specialAt(at.what, at.where)
		}
		return nil, err
	}

	return data.iterated, nil
}

const (
	scriptVariable  = "RUNBOOK_VALUE_" // followed by a number
	maxScriptValues = 500              // the analysis is quadratic in this number
)
