package cmdenv

// This file fits messages to a terminal, which would otherwise break them within words. A command in
// a message stays on one line, so that it can be copied. If it is too long even for that, the terminal
// wraps it, without adding anything to the copied text.

import (
	"fmt"
	"slices"
	"strings"

	"fleet/node/cli/display"
)

var (
	// hintedPrograms are the programs besides fleet that messages tell the user to run.
	hintedPrograms = []string{
		"apt-get", "chmod", "chown", "chronyc", "firewall-cmd", "journalctl", "ssh-add", "ssh-keygen", "systemctl", "timedatectl", "ufw",
	}

	// commandIntros are the words after which any program can follow.
	commandIntros = []string{"run:", "with:"}

	// proseWords continue a sentence after a command, as in "run fleet doctor on the host".
	proseWords = []string{"again", "and", "did", "first", "for", "if", "instead", "on", "or", "there", "to"}
)

// Wrap returns a message for stderr with lines that fit the terminal. The first line is to follow a
// label of the given width, and the added lines are indented as far.
func (e *Env) Wrap(labelWidth int, text string) string {
	if e.ErrWidth <= labelWidth {
		return text // not a terminal, or too narrow for any text
	}

	lines := strings.Split(text, "\n")
	for i, line := range lines {
		lines[i] = e.wrapLine(e.ErrWidth, labelWidth, line)
	}
	return strings.Join(lines, "\n")
}

// leadingLabel matches the start of a line such as "keeps    the binary".
var leadingLabel = OnFirstUse(`^\w+  +`)

// Tellf is like fmt.Fprintf to stderr, but fits the lines to the terminal. Unlike Say, it escapes nothing.
func (e *Env) Tellf(format string, args ...any) {
	for line := range strings.Lines(fmt.Sprintf(format, args...)) {
		label := leadingLabel().FindString(line)
		fmt.Fprint(e.Err, label, e.Wrap(len(label), line[len(label):]))
	}
}

// proseLines matches consecutive lines that are neither indented nor aligned in columns.
var proseLines = OnFirstUse(`(?m)^\S+( \S+)*$(\n\S+( \S+)*$)*`)

// Reflow fits the paragraphs of a text for stdout to the terminal. Examples and tables stay as they are.
func (e *Env) Reflow(text string) string {
	isTooWide := func(line string) bool { return e.Width > 0 && display.TextWidth(line) > e.Width }
	return proseLines().ReplaceAllStringFunc(text, func(paragraph string) string {
		lines := strings.Split(paragraph, "\n")
		if !slices.ContainsFunc(lines, isTooWide) {
			return paragraph
		}
		return e.wrapLine(e.Width, 0, strings.Join(lines, " "))
	})
}

func (e *Env) wrapLine(width, labelWidth int, line string) string {
	room := width - labelWidth
	if display.TextWidth(line) <= room {
		return line
	}

	text := strings.TrimLeft(line, " ")
	indent := line[:len(line)-len(text)]
	room -= len(indent)

	var lines []string
	for _, part := range e.unbreakableParts(text) {
		last := len(lines) - 1
		if last >= 0 && display.TextWidth(lines[last]+" "+part) <= room {
			lines[last] += " " + part
		} else if part != "" {
			lines = append(lines, part)
		}
	}
	return indent + strings.Join(lines, "\n"+strings.Repeat(" ", labelWidth)+indent)
}

// unbreakableParts splits text into its commands and its other words.
func (e *Env) unbreakableParts(text string) (parts []string) {
	words := strings.Split(text, " ")
	for i := 0; i < len(words); {
		length := 1
		if e.startsCommand(words, i) {
			length = commandLength(words[i:])
		}
		parts = append(parts, strings.Join(words[i:i+length], " "))
		i += length
	}
	return parts
}

// startsCommand reports whether words[i] is the program of a command.
func (e *Env) startsCommand(words []string, i int) bool {
	program := strings.TrimLeft(words[i], `"(`)
	switch {
	case i == len(words)-1:
		return false
	case i > 0 && slices.Contains(commandIntros, words[i-1]):
		return true
	case program == "fleet": // also a noun, as in "the fleet has no quorum"
		return slices.Contains(e.CommandNames, strings.TrimRight(words[i+1], `",;)`))
	case program == "ssh": // likewise
		return strings.HasPrefix(words[i+1], "-")
	}
	return slices.Contains(hintedPrograms, program)
}

// commandLength returns how many of the words belong to the command with which they start.
func commandLength(words []string) int {
	hasRemoteCommand := false // any word can follow "--"
	for i, word := range words {
		if i > 0 && !hasRemoteCommand && slices.Contains(proseWords, word) && !hasOpenQuote(words[:i]) {
			return i
		}
		hasRemoteCommand = hasRemoteCommand || word == "--"

		endsQuote := strings.HasPrefix(words[0], `"`) && strings.Contains(word, `"`)
		endsClause := strings.TrimRight(word, ";,") != word || endsQuote || (!hasRemoteCommand && endsSentence(word))
		if endsClause && !hasOpenQuote(words[:i+1]) {
			return i + 1
		}
	}
	return len(words)
}

// endsSentence reports whether a word ends with a period or colon, and is not just a path such as "..".
func endsSentence(word string) bool {
	trimmed := strings.TrimRight(word, ".:")
	return trimmed != word && trimmed != ""
}

func hasOpenQuote(words []string) bool {
	text := strings.Join(words, "")
	return strings.Count(text, `'`)%2 == 1 || strings.Count(text, `"`)%2 == 1
}
