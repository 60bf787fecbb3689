package session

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
			line, _ = requote(line, cmdQuote)
		}
		path := filepath.Join(os.Getenv("SystemRoot"), "System32", "cmd.exe")
		return login.Command{Path: path, Args: []string{program}, Line: line}
	}

	var shell string // the first that is installed, or else the last candidate
	for _, shell = range process.WindowsPowerShells() {
		if _, err := os.Stat(shell); err == nil && filepath.IsAbs(shell) {
			break
		}
	}

	if line == "" {
		return login.Command{Path: shell, Args: []string{shell, "-NoLogo"}}
	}
	if words, ok := requote(line, process.PowerShellQuote); ok && fleetClient {
		line = words
		if line[0] == '\'' { // otherwise a quoted program is just a string
			line = "& " + line
		}
	}
	return login.Command{Path: shell, Args: process.PowerShellArgs(shell, line, terminal)}
}

// exactWord matches an argument as fleet exec writes it: plain, or quoted for a POSIX shell.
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
			words[i] = quote(strings.ReplaceAll(w[1:len(w)-1], `'\''`, "'"))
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
