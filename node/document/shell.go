package document

// A value with special characters reaches a script in an environment variable. Whether that is
// safe depends on where the script refers to the value. So each reference is replaced with a
// placeholder, the script is parsed, and each placeholder gets a "place". That is safePlace if a
// variable is only data there, and otherwise a phrase for an error message:
//
//	echo "Xmark0x"    safePlace
//	sh -c "Xmark0x"   "in an argument of sh, which would run it as code"
//
// This file defines placeholders and places. shell_bourne.go and shell_powershell.go find the places.

import (
	"fmt"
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

	// places returns the place of each placeholder in a script. It also records in m how each
	// placeholder is quoted.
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

// safePlace is the place where a variable is expanded and treated only as data.
const safePlace = ""

// asCommand describes the command name position. A variable there is split into words, but
// never parsed as a script.
const asCommand = "in the position of a command name"

// Parts of the descriptions of other places. The checks recognize a kind of place by them.
const (
	inScriptFor  = "in a script for "   // followed by an interpreter that is not a shell
	inArgumentOf = "in an argument of " // followed by a command
	runAsCode    = ", which would run it as code"
)

// marks are the placeholders that replace references while a script is analyzed. They are
// alphanumeric, so the script parses as it would with safe values.
type marks struct {
	prefix string
	names  []string // parameter name of each placeholder

	// syntax matches, for each placeholder, the values whose meaning as script text differs from
	// their meaning in a variable. shell.places sets it.
	syntax []*regexp.Regexp

	// owners has, for each placeholder in a word of a Bourne script, the node that contains that word.
	owners map[int]syntax.Node

	// shell.places sets these for the placeholders that can move from single to double quotes. quoted
	// has their indexes, and requotes the edits, as pairs of old and new text. See quotes.go.
	quoted   []int
	requotes []string
}

// Characters that a shell interprets in script text, by context. Without quotes, these include a #
// or ~ that starts a word, and brace expansions such as {a,b} and {1..3}. In double quotes and
// here-documents, a backslash counts before another one, before a line feed, and at the end.
var (
	anySyntax      = regexp.MustCompile(`(?s).`)
	unquotedSyntax = regexp.MustCompile("[\"'`$\\\\;&|<>()\n]|(^|\\s)[#~]|\\{.*(,|\\.\\.).*\\}")
	quotedSyntax   = regexp.MustCompile("[\"`$]|\\\\([\\\\\n]|$)")
	heredocSyntax  = regexp.MustCompile("[`$]|\\\\([\\\\\n]|$)")
	commentSyntax  = regexp.MustCompile("\n")
)

const markPrefix = "Xmark"

// newMarks chooses a placeholder prefix that does not occur in lines.
func newMarks(lines []any) *marks {
	m := &marks{prefix: markPrefix, owners: map[int]syntax.Node{}}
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
