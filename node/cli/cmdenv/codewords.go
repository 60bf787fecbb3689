package cmdenv

// This file keeps the code after -c in one argument. Joined like other words,
// sh -c 'cd /cache && rm -r *' would remove the files of the home directory.

import (
	"path"
	"slices"
	"strings"

	"mvdan.cc/sh/v3/syntax"

	"fleet/node/operator/run"
)

var (
	// interpreter matches the programs whose -c always takes code.
	interpreter = OnFirstUse(`^((a|ba|c|da|fi|k|mk|pw|rba|tc|z)?sh|\$SHELL|su|sg|runuser|flock|script|psql|python[0-9.]*)$`)

	// codeOption matches an interpreter's -c, also among other letters as in bash -lc.
	codeOption = OnFirstUse(`^(-[a-zA-Z]*c[a-zA-Z]*|--(session-)?command)$`)

	// attachedCode matches an option that has its code in the same word. The third group is the code.
	attachedCode = OnFirstUse(`^(--(session-)?command=|-c)(?s:(.+))`)

	// otherOption matches the options that a shell accepts between -c and the code.
	otherOption = OnFirstUse(`^([-+][-a-zA-Z]+|errexit|nounset|pipefail|xtrace)$`)

	// bareOperator matches a word that is only a shell operator, such as && or 2>&1.
	bareOperator = OnFirstUse(`^[0-9]?[|&;<>]+[0-9]?$`)

	// leadingOperator matches a word that starts with a shell operator, such as "| sort".
	leadingOperator = OnFirstUse(`^\s*[0-9]?[|&;<>]`)
)

// quoteCode returns words with quotes around each word that follows -c and has shell syntax.
func quoteCode(words []string, shell string) []string {
	quote := run.Quote
	if shell == run.PowerShell {
		quote = func(word string) string { return "'" + strings.ReplaceAll(word, "'", "''") + "'" }
	}

	quoted := slices.Clone(words)
	var position codePosition
	for i, word := range words {
		if position.mustQuote(word) {
			quoted[i] = quote(word)
			position.afterOption = false
			continue
		}
		for field := range strings.FieldsSeq(word) { // as in: 'sudo sh -c' 'a; b'
			position.advance(field)
		}
	}
	return quoted
}

// codePosition describes what precedes a word in its command.
type codePosition struct {
	inInterpreter bool
	afterOption   bool // the word is the argument of -c
}

// advance moves the position past one field, which has no whitespace.
func (p *codePosition) advance(field string) {
	if end := strings.LastIndexAny(field, "|&;"); end >= 0 { // another command starts
		*p = codePosition{}
		field = field[end+1:]
	}

	if p.inInterpreter {
		stillPending := p.afterOption && otherOption().MatchString(field)
		p.afterOption = stillPending || codeOption().MatchString(field)
		return
	}
	p.afterOption = field == "-c" || field == "--command"
	p.inInterpreter = interpreter().MatchString(path.Base(field))
}

// mustQuote reports whether a word at this position is code that the host's shell would take apart.
func (p *codePosition) mustQuote(word string) bool {
	code := word
	if !p.afterOption {
		attached := attachedCode().FindStringSubmatch(word)
		if attached == nil || !p.inInterpreter {
			return false
		}
		code = strings.TrimSpace(attached[3])
	}

	switch {
	case !shellSpecial().MatchString(code), bareOperator().MatchString(code), isQuotedForHost(code):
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
		_, err := parseShell([]string{code})
		return startsQuoted && syntax.IsIncomplete(err) // a later word closes the quote
	}

	if code == `"$@"` || code == `"$0"` || code == `"$1"` { // only the inner shell has arguments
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

	length := call.Args[1].End().Offset() - call.Args[1].Pos().Offset()
	return int(length) == len(strings.TrimSpace(text))
}
