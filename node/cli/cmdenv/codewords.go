package cmdenv

// This file keeps the code after -c in one argument.
//
// Like ssh, fleet can join the words of a remote command with spaces, for the host's shell to parse.
// By then, the local shell has removed their quotes. This command:
//
//	sh -c 'cd /cache && rm -r *'
//
// would arrive as "sh -c cd /cache && rm -r *", and remove the files of the home directory. So
// quoteCode scans the words from left to right, and puts the quotes back around such code.

import (
	"path"
	"slices"
	"strings"

	"mvdan.cc/sh/v3/syntax"

	"fleet/node/operator/run"
)

// Patterns for the names of programs.
const (
	shellNames        = `(a|ba|c|da|fi|k|mk|pw|rba|tc|z)?sh|\$SHELL`
	shellLaunchers    = `su|sg|runuser|flock|script` // they pass the code to a shell
	otherInterpreters = `psql|python[0-9.]*`
)

var (
	// interpreter matches the programs whose -c always takes code.
	interpreter = OnFirstUse(`^(` + shellNames + `|` + shellLaunchers + `|` + otherInterpreters + `)$`)

	// codeOption matches an interpreter's -c, also among other letters as in bash -lc.
	codeOption = OnFirstUse(`^(-[a-zA-Z]*c[a-zA-Z]*|--(session-)?command)$`)

	// attachedCode matches an option that has its code in the same word, and captures the code.
	attachedCode = OnFirstUse(`^(?:--(?:session-)?command=|-c)(?s:(.+))`)

	// otherOption matches the options that a shell accepts between -c and the code.
	otherOption = OnFirstUse(`^([-+][-a-zA-Z]+|errexit|nounset|pipefail|xtrace)$`)

	// bareOperator matches a word that is only a shell operator, such as && or 2>&1.
	bareOperator = OnFirstUse(`^[0-9]?[|&;<>]+[0-9]?$`)

	// leadingOperator matches a word that starts with a shell operator, such as "| sort".
	leadingOperator = OnFirstUse(`^\s*[0-9]?[|&;<>]`)
)

// quoteCode returns words with quotes around each word that follows -c and has shell syntax.
func quoteCode(words []string, shell string) []string {
	quoted := slices.Clone(words)
	var position codePosition
	for i, word := range words {
		if position.mustQuote(word) {
			quoted[i] = quoteFor(shell, word)
			position.afterOption = false
			continue
		}

		// One word can hold both the program and its -c, as in: 'sudo sh -c' 'a; b'.
		for field := range strings.FieldsSeq(word) {
			position.advance(field)
		}
	}
	return quoted
}

// quoteFor returns a word in the single quotes of a shell.
func quoteFor(shell, word string) string {
	if shell == run.PowerShell {
		return "'" + strings.ReplaceAll(word, "'", "''") + "'"
	}
	return run.Quote(word)
}

// codePosition describes what precedes a word in its command.
type codePosition struct {
	inInterpreter bool // an earlier word names an interpreter, such as sh
	afterOption   bool // the word is the argument of -c
}

// advance moves the position past one field, which has no whitespace.
func (p *codePosition) advance(field string) {
	if end := strings.LastIndexAny(field, "|&;"); end >= 0 { // another command starts
		*p = codePosition{}
		field = field[end+1:]
	}

	if p.inInterpreter {
		// In "bash -c -e CODE", the code is still to come after -e.
		stillPending := p.afterOption && otherOption().MatchString(field)
		p.afterOption = stillPending || codeOption().MatchString(field)
		return
	}

	// For any other program, only a separate -c counts. The c in "tar -cf" has nothing to do with code.
	p.afterOption = field == "-c" || field == "--command"
	p.inInterpreter = interpreter().MatchString(path.Base(field))
}

// mustQuote reports whether a word at this position is code that the host's shell would take apart.
func (p *codePosition) mustQuote(word string) bool {
	code := word
	if !p.afterOption {
		// The word can still be an interpreter's option with its code, as in: su --command='a; b'.
		attached := attachedCode().FindStringSubmatch(word)
		if attached == nil || !p.inInterpreter {
			return false
		}
		code = strings.TrimSpace(attached[1])
	}

	switch {
	case !shellSpecial().MatchString(code): // sh -c uptime
		return false
	case bareOperator().MatchString(code): // wc -c '<' file
		return false
	case isQuotedForHost(code):
		return false
	case p.inInterpreter:
		return true
	case leadingOperator().MatchString(code): // uniq -c '| sort'
		return false
	}

	// An unknown program's -c may not take code. Leave a single word to the shell, as in: wc -c '*.log'.
	return !isOneWord(code)
}

// isQuotedForHost recognizes the second level of quotes that ssh requires: sh -c "'a; b'".
func isQuotedForHost(code string) bool {
	startsQuoted := strings.HasPrefix(code, `'`) || strings.HasPrefix(code, `"`) || strings.HasPrefix(code, `$'`)
	if !isOneWord(code) {
		// The quoted code can span several words, as in: sh -c "'a;" "b'". Its first word then
		// fails to parse because the quote is still open.
		_, err := parseShell([]string{code})
		return startsQuoted && syntax.IsIncomplete(err)
	}

	// In sh -c '"$@"', the double quotes are part of the code. The host's shell has no arguments to
	// expand there, so they must be meant for the inner shell.
	if code == `"$@"` || code == `"$0"` || code == `"$1"` {
		return false
	}
	return startsQuoted || strings.Contains(code, `\ `) // printf %q quotes with backslashes
}

// isOneWord reports whether a shell reads all of text as a single word.
func isOneWord(text string) bool {
	// Parse it as the argument of a command, so that it cannot be a keyword or an assignment.
	script, err := parseShell([]string{"true", text})
	if err != nil || len(script.Stmts) != 1 {
		return false
	}
	call, ok := script.Stmts[0].Cmd.(*syntax.CallExpr)
	if !ok || len(call.Args) != 2 {
		return false
	}

	// The argument must span the whole text. In "a >file" and "a;", it does not.
	argument := call.Args[1]
	length := argument.End().Offset() - argument.Pos().Offset()
	return int(length) == len(strings.TrimSpace(text))
}
