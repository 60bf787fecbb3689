package document

// Editors on Windows add a byte order mark and CRLF line endings, which a Unix shell reads as part of
// the words: "touch a" creates the file "a\r". Hosts remove both from the text of a script, wherever it
// came from. Values that a script receives as data, and the contents of files, stay unchanged.

import (
	"slices"
	"strings"
)

const byteOrderMark = "\ufeff"

// lineEndings is what a resolver has found in the scripts of a document.
type lineEndings struct {
	converted bool
	mixedIn   string // a step whose script has both CRLF and LF, so that its CRs may be data
}

// convert converts the resolved lines of a script of step s in place. A list among them is the value
// of a parameter, and is judged separately because it has another author.
func (e *lineEndings) convert(s *Step, lines []any) {
	for i, line := range lines {
		if value, isList := line.([]any); isList {
			value = slices.Clone(value) // another step may use it as data
			e.convert(s, value)
			lines[i] = value
		}
	}

	hasCRLF := e.judge(s, joinLines(lines))
	for i, line := range lines {
		original, isText := line.(string)
		if !isText {
			continue
		}

		text := strings.TrimPrefix(original, byteOrderMark)
		if hasCRLF {
			text = strings.ReplaceAll(text, "\r\n", "\n")
			text = strings.TrimSuffix(text, "\r")
		}
		if text != original {
			lines[i] = text
			e.converted = true
		}
	}
}

// judge reports whether all lines of a script end in CRLF, and records the step if only some do.
func (e *lineEndings) judge(s *Step, script string) (hasCRLF bool) {
	endsInCR := strings.HasSuffix(script, "\r") || strings.HasSuffix(script, "\r\n")

	// "fleet run" converts its script itself, and then quotes its arguments into such a step. They may
	// contain CRLF, but it is never the end of the step.
	if s.Action == "fleet:runScript" && !endsInCR {
		return false
	}

	crlf := strings.Count(script, "\r\n")
	if crlf == 0 && !endsInCR {
		return false
	}
	if crlf < strings.Count(script, "\n") {
		e.mixedIn = s.Name
		return false
	}
	return true
}

// joinLines joins the strings among lines. Each can have several lines, and may end with a line ending.
func joinLines(lines []any) string {
	var script strings.Builder
	for _, line := range lines {
		text, isText := line.(string)
		if !isText || text == "" {
			continue
		}
		if script.Len() > 0 && !strings.HasSuffix(script.String(), "\n") {
			script.WriteByte('\n')
		}
		script.WriteString(text)
	}
	return script.String()
}
