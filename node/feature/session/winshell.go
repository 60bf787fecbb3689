package session

// SSH carries a command as one line of text. fleet exec builds that line by quoting its arguments
// for a POSIX shell, but Windows shells have other rules. This file converts the quoting:
//
//	from fleet exec     'my tool' 'it'\''s'
//	for PowerShell      & 'my tool' 'it''s'
//
// The lines of other SSH clients are passed on unchanged.

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync"

	"fleet/node/system/login"
	"fleet/node/system/process"
)

// windowsCommand runs a command line on Windows; an empty one starts a shell. A line that
// starts with "cmd" goes straight to cmd.exe, and any other to PowerShell.
func windowsCommand(line string, terminal, fleetClient bool) login.Command {
	program, _, _ := strings.Cut(line, " ")
	if strings.EqualFold(program, "cmd") || strings.EqualFold(program, "cmd.exe") {
		if fleetClient {
			line, _ = requote(line, cmdQuote) // a line that cannot be converted runs as it is
		}
		path := filepath.Join(os.Getenv("SystemRoot"), "System32", "cmd.exe")
		return login.Command{Path: path, Args: []string{program}, Line: line}
	}

	shell := findPowerShell()
	if line == "" {
		return login.Command{Path: shell, Args: []string{shell, "-NoLogo"}}
	}
	if converted, ok := requote(line, process.PowerShellQuote); ok && fleetClient {
		line = converted
		if line[0] == '\'' { // without the call operator &, PowerShell reads a quoted program as a string
			line = "& " + line
		}
	}
	return login.Command{Path: shell, Args: process.PowerShellArgs(shell, line, terminal)}
}

// findPowerShell returns the path of the first PowerShell that is installed, or else the last candidate.
func findPowerShell() string {
	candidates := process.WindowsPowerShells()
	for _, path := range candidates {
		// A path is relative if the environment variable that it starts with is not set.
		if _, err := os.Stat(path); err == nil && filepath.IsAbs(path) {
			return path
		}
	}
	return candidates[len(candidates)-1]
}

// exactWord matches an argument as fleet exec writes it. That is either a word without special
// characters, or text in single quotes, in which each quote is escaped as in the example above.
var exactWord = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`[\w/.:%@,+=-]+|'[^']*'(?:\\''[^']*')*`) })

// requote converts POSIX quoting with the quote function, if the line consists only of
// arguments that match exactWord. Without this, Windows shells would execute part of an
// argument that contains a quote. Other lines are returned unchanged.
func requote(line string, quote func(string) string) (string, bool) {
	words := exactWord().FindAllString(line, -1)
	if strings.Join(words, " ") != line {
		return line, false
	}

	for i, w := range words {
		if w[0] == '\'' {
			unquoted := strings.ReplaceAll(w[1:len(w)-1], `'\''`, "'")
			words[i] = quote(unquoted)
		} else if w[0] == '@' || w == "--%" { // plain for sh, but PowerShell would drop them
			words[i] = quote(w)
		}
	}
	return strings.Join(words, " "), true
}

// cmdQuote keeps a word together. What follows "cmd /c" is code, so nothing is escaped.
func cmdQuote(word string) string {
	if word == "" || strings.ContainsAny(word, " \t&|<>^()") {
		return `"` + word + `"`
	}
	return word
}
