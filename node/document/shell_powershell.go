package document

// This file finds where a PowerShell script can read a parameter from an environment variable. The
// script has a placeholder (see marks) for each reference to a parameter. Each placeholder gets a
// "place": safePlace, or a phrase for an error message.
//
// The script is not parsed, but only scanned for strings and comments. PowerShell expands variables
// in "..." and @"..."@, but not in '...' and @'...'@.

import "strings"

// powerShellPlaces implements shell.places for PowerShell. It recognizes comments,
// here-strings, and single- and double-quoted strings with their escapes.
func powerShellPlaces(script string, m *marks) []string {
	places := m.everywhere(safePlace)
	for at := 0; at < len(script); {
		width, terminator := powerShellOpening(script[at:])
		at += width
		if terminator == "" {
			continue
		}

		end := powerShellTerminatorAt(script, at, terminator)
		content := script[at:end]
		singleQuoted := terminator == "'"
		literalHereString := terminator == "\n'@"
		if singleQuoted || literalHereString {
			m.each(content, func(i int) { places[i] = "in single quotes, where PowerShell does not expand variables" })
		} else {
			m.each(content, func(i int) { m.syntax[i] = quotedSyntax })
		}
		if singleQuoted {
			m.requotePowerShell(script, at, end)
		}
		at = end + len(terminator)
	}
	return places
}

// powerShellOpening returns how many bytes to skip at the start of code and, if a string or
// comment starts there, the text that ends it.
func powerShellOpening(code string) (width int, terminator string) {
	switch {
	case code[0] == '`': // a backtick escapes the next character
		return 2, ""
	case strings.HasPrefix(code, "<#"):
		return 1, "#>"
	case code[0] == '#':
		return 1, "\n"
	case strings.HasPrefix(code, "@'"):
		return 2, "\n'@"
	case strings.HasPrefix(code, `@"`):
		return 2, "\n\"@"
	case code[0] == '\'', code[0] == '"':
		return 1, code[:1]
	}
	return 1, ""
}

// powerShellTerminatorAt returns the offset of the first unescaped terminator at or after from,
// or the length of the script if there is none.
func powerShellTerminatorAt(script string, from int, terminator string) int {
	for i := from; i < len(script); i++ {
		if terminator == `"` && script[i] == '`' {
			i++ // skip the escaped character
		} else if strings.HasPrefix(script[i:], terminator) {
			return i
		}
	}
	return len(script)
}
