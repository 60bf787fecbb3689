package document

// This file inserts values into the scripts of runbooks, by the same rules as for document
// parameters. A trusted value without special characters is pasted in as text. Others are passed
// in environment variables, so that the shell does not parse them:
//
//	echo {{ step.Output }}   becomes   echo "${RUNBOOK_VALUE_1}"
//
// A variable is not safe everywhere, for example after eval. So each such value is first replaced
// with a placeholder (see marks), and shell.places returns the "place" of each placeholder: "" if
// a variable is only data there, and otherwise a description of the position.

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
	Tracking   Tracking
}

// IsHarmless reports whether a value has no character that a shell or language interprets.
func IsHarmless(value string) bool { return !strings.ContainsFunc(value, isUnsafeRune) }

// hereDocument matches the start of a here-document, such as <<-'EOF', and captures its delimiter.
var hereDocument = lazyregexp.New(`<<-?[ \t]*["'\\]?([^\s"';&|<>()]+)`)

// withPlaceholders returns the script's lines with a placeholder for each value that is not inserted
// as text, and those values by placeholder index. Trusted values in codeLines are always text.
func (s *Script) withPlaceholders(codeLines []*ScriptPart) (lines []string, m *marks, values []*ScriptPart) {
	texts := s.pastedLines()
	m = newMarks(texts)

	// A value that equals a here-document delimiter must not be pasted, even if it is harmless.
	delimiters := hereDocumentDelimiters(texts)
	pastes := func(p *ScriptPart) bool {
		if p.Untrusted {
			return false
		}
		harmless := IsHarmless(p.Text) && !delimiters[p.Text]
		return harmless || slices.Contains(codeLines, p)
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

// wholeLines returns the values that are alone on a line, and so are meant as code. It leaves out
// lines that are data, as in a here-document.
func (s *Script) wholeLines(sh shell) (whole []*ScriptPart, err error) {
	lines, m, values := s.withPlaceholders(nil)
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
			alone := !continued && strings.TrimSpace(line) == m.mark(i)
			inQuotes := m.syntax[i] == quotedSyntax
			if alone && s.isCodeAt(places[i], inQuotes) {
				whole = append(whole, values[i])
			}
		})
		continued = s.PowerShell && strings.HasSuffix(strings.TrimRight(line, "\r"), "`")
	}
	return whole, nil
}

// isCodeAt reports whether a line that consists of one placeholder at this place would be executed.
func (s *Script) isCodeAt(place string, inQuotes bool) bool {
	// PowerShell is only scanned for strings and comments. Everything else is code.
	if s.PowerShell {
		return place == "" && !inQuotes
	}

	inOtherLanguage := strings.HasPrefix(place, inScriptFor)
	passedToInterpreter := strings.HasSuffix(place, runAsCode)
	return place == asCommand || inOtherLanguage || passedToInterpreter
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
	lines, m, values := s.withPlaceholders(whole)
	if len(values) == 0 && len(s.Untrusted) == 0 {
		return lines, nil, nil
	}

	iterated, err := s.checkValues(strings.Join(lines, "\n")+"\n", sh, m, values)
	if err != nil {
		return nil, nil, err
	}

	// All references to one name share a variable. Variables are numbered from 1, in order of first use.
	variables := map[string]string{} // by the name of the reference
	var replacements []string
	for i, value := range values {
		name, ok := variables[value.Name]
		if !ok {
			name = fmt.Sprintf("%s%d", scriptVariable, len(variables)+1)
			variables[value.Name] = name
			env = append(env, name+"="+value.Text)
		}

		// Without quotes, the shell splits a value into words, so it could inject arguments. Only the
		// list of a for loop is meant to be split.
		expansion := sh.read(name)
		lacksQuotes := m.syntax[i] == unquotedSyntax
		if value.Untrusted && lacksQuotes && !slices.Contains(iterated, i) {
			expansion = `"` + expansion + `"`
		}
		replacements = append(replacements, m.mark(i), expansion)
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
	// Two groups of values are followed through the script, because their errors differ: untrusted
	// values, and those that a person supplied but that have special characters. That person may only
	// have started the runbook, which can run with its owner's permissions.
	untrustedValues := &scriptData{marks: m, variables: slices.Clone(s.Untrusted), tracking: s.Tracking}
	specialValues := &scriptData{marks: m, tracking: s.Tracking}

	var evaluator string // a PowerShell construct that runs text as code, such as Invoke-Expression
	if s.PowerShell {
		evaluator = powerShellInterpreter.FindString(script)
	}

	for i, place := range sh.places(script, m) {
		value := values[i]
		ref := "{{ " + value.Name + " }}"
		switch {
		case value.Untrusted:
			if place != "" {
				return nil, errUntrustedValue(ref, place)
			}
			untrustedValues.untrusted = append(untrustedValues.untrusted, i)

		case !allowsVariable(place, value.Text):
			return nil, errSpecialCharacters(ref, place)

		case s.PowerShell:
			// The full check would reject too many file paths, so this one is looser and allows backslashes.
			if evaluator != "" && !isWords(strings.ReplaceAll(value.Text, `\`, "/")) {
				return nil, errSpecialCharacters(ref, usedInPowerShell(evaluator))
			}

		case !isWords(value.Text):
			specialValues.untrusted = append(specialValues.untrusted, i)
		}
	}

	if err := untrustedValues.check(script, s.PowerShell); err != nil {
		return nil, err
	}
	if err := specialValues.check(script, s.PowerShell); err != nil {
		// The error blames the value's origin, but here its characters are the cause.
		if at, ok := errors.AsType[*placeError](err); ok {
			err = errSpecialCharacters(at.what, at.where)
		}
		return nil, err
	}

	return untrustedValues.iterated, nil
}

const (
	scriptVariable  = "RUNBOOK_VALUE_" // followed by a number
	maxScriptValues = 500              // the analysis is quadratic in this number
)
