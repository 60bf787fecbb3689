package cmdenv

// This file quotes words for shells.

import (
	"slices"
	"strings"

	"fleet/node/operator"
	"fleet/node/operator/run"
	"fleet/node/system/process"
)

const (
	whitespace = " \t\n"

	// metacharacters are the operators, quotes and wildcards of a shell.
	metacharacters = "|&;<>$`\\\"'*?"

	// powerShellQuotes are all characters that PowerShell accepts as quotes.
	powerShellQuotes = `'"‘’‚‛“”„`
)

// expansion matches a word that sh or bash changes although it has no metacharacters.
var expansion = OnFirstUse(strings.Join([]string{
	`^[#~]`,            // a comment, or a home directory
	`=(.*:)?~`,         // a home directory in an assignment, as in PATH=/bin:~/bin
	`\[.+\]`,           // a character class, such as [a-z]
	`\{.*(,|\.\.).*\}`, // a brace expansion, such as {a,b} or {1..3}
}, "|"))

// hasMetacharacter ignores a final $, as in '^root$', which a shell leaves alone.
func hasMetacharacter(word string) bool {
	if word != "$" {
		word = strings.TrimSuffix(word, "$")
	}
	return strings.ContainsAny(word, metacharacters)
}

// needsQuotes reports whether a POSIX shell would split, drop, expand or interpret a word.
func needsQuotes(word string) bool {
	return word == "" || strings.ContainsAny(word, whitespace+"\r()") || hasMetacharacter(word) || expansion().MatchString(word)
}

// assignment matches the NAME= of a word that sets a variable.
var assignment = OnFirstUse(`^[a-zA-Z_]\w*=`)

// posixLine returns the command with these words. As with sudo, NAME=VALUE before the program sets
// a variable. It adds as few quotes as possible, because people read the line, and roles can list it.
func posixLine(words []string) string {
	quoted := slices.Clone(words)
	beforeProgram := true
	for i, word := range words {
		name := ""
		if beforeProgram {
			name = assignment().FindString(word)
			beforeProgram = name != ""
		}
		if needsQuotes(word) {
			quoted[i] = name + run.Quote(word[len(name):])
		}
	}
	return strings.Join(quoted, " ")
}

// powerShellLine is posixLine for PowerShell.
func powerShellLine(words []string) string {
	quoted := slices.Clone(words)
	for i, word := range words {
		if needsQuotes(word) || strings.ContainsAny(word, powerShellQuotes) {
			quoted[i] = process.PowerShellQuote(word)
		}
	}
	if quoted[0] != words[0] {
		quoted[0] = "& " + quoted[0] // otherwise it is only a string
	}
	return strings.Join(quoted, " ")
}

// isPortable reports whether PowerShell reads the posixLine of words as a POSIX shell does.
func isPortable(words []string) bool {
	return posixLine(words) == powerShellLine(words)
}

// ExactLine quotes words so that a POSIX shell passes each on unchanged.
func ExactLine(words []string) string {
	return strings.Join(operator.Map(words, ShellWord), " ")
}

// LoginShellLine is like ExactLine, for an account whose shell may also be tcsh or fish. Even within
// single quotes, tcsh expands ! and fish reads \ as an escape. Outside them, all shells agree.
func LoginShellLine(words []string) string {
	escapes := strings.NewReplacer(`'`, `'\''`, `!`, `'\!'`, `\`, `'\\'`)
	quote := func(word string) string {
		if !strings.ContainsAny(word, `!\`) {
			return ShellWord(word)
		}
		return "'" + escapes.Replace(word) + "'"
	}
	return strings.Join(operator.Map(words, quote), " ")
}

// reserved lists shell keywords.
var reserved = strings.Fields("if then else elif fi for while until do done case esac select function time coproc in end switch foreach")

// ShellWord is like run.Quote, but for readability quotes only words that need it.
func ShellWord(w string) string {
	special := func(r rune) bool {
		switch {
		case '0' <= r && r <= '9', 'a' <= r && r <= 'z', 'A' <= r && r <= 'Z':
			return false
		case r == '=':
			// Outside a flag, the shell could read "=" as a variable assignment.
			return w[0] != '-'
		}
		return !strings.ContainsRune("/.-_:%@,+", r)
	}

	if w == "" || strings.ContainsFunc(w, special) || slices.Contains(reserved, w) {
		return run.Quote(w)
	}
	return w
}
