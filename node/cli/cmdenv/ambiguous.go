package cmdenv

// This file refuses the remote commands whose words are probably meant for the host's shell, as with
// ssh. The local shell has removed their quotes, so only --args can tell.

import (
	"slices"
	"strings"
	"unicode"

	"mvdan.cc/sh/v3/syntax"

	"fleet/node/operator/run"
)

var (
	// shellOperator matches a word that is only an operator, such as && or 2>&1.
	shellOperator = OnFirstUse(`^(&&?|\|[|&]?|;|[0-9&]?>>?|<|[0-9]?>&[0-9-])$`)

	// codeOption matches the -c of an interpreter, also after other letters as in bash -lc.
	codeOption = OnFirstUse(`^(-[a-zA-Z]*c|--command)$`)

	// findAction matches the options of find whose command ends at ";" or "+".
	findAction = OnFirstUse(`^-(exec|ok)(dir)?$`)
)

// CheckOperators refuses a word that is only a shell operator. As an argument, it can do harm:
// rm x '&&' touch y would delete y.
func (e *Env) CheckOperators(words []string, mode string) error {
	operators := operatorsAmong(words)
	if mode != ArgsAuto || len(words) == 1 || len(operators) == 0 {
		return nil
	}
	return e.ambiguous(words, "%s can be an argument or a shell operator", run.Quote(words[operators[0]]))
}

// operatorsAmong returns the indexes of the words that are only a shell operator.
func operatorsAmong(words []string) (indexes []int) {
	inFindAction := false
	for i, word := range words {
		switch {
		case findAction().MatchString(word):
			inFindAction = true
		case inFindAction && (word == ";" || word == "+"):
			inFindAction = false
		case shellOperator().MatchString(word):
			indexes = append(indexes, i)
		}
	}
	return indexes
}

// checkShellSyntax refuses a script's word with shell syntax. Nobody would see that
// rm -f '/var/cache/x/*' removes nothing.
func (e *Env) checkShellSyntax(words []string, mode string) error {
	if mode != ArgsAuto {
		return nil
	}

	for i, word := range words {
		if mayBeForShell(words, i) && !e.isTyped() {
			return e.ambiguous(words, "%.80s can be an argument or shell syntax; without a terminal, you must choose", run.Quote(word))
		}
	}
	return nil
}

// mayBeForShell reports whether words[i] may be meant for the host's shell.
func mayBeForShell(words []string, i int) bool {
	word := words[i]
	if i == 0 {
		return hasShellSyntax(word) || strings.ContainsAny(word, whitespace) // 'ls -l' /tmp
	}
	code, isAttached := strings.CutPrefix(word, "--command=")
	isCode := (isAttached || codeOption().MatchString(words[i-1])) && isShellCode(code)
	return hasShellSyntax(word) && !isCode
}

// hasShellSyntax reports whether a word may be meant for a shell. In a word with whitespace, such as
// "notes [old].txt", brackets and braces are taken as text.
func hasShellSyntax(word string) bool {
	if strings.ContainsAny(word, whitespace) {
		return strings.ContainsAny(word, metacharacters)
	}
	return hasMetacharacter(word) || expansion().MatchString(word)
}

// isShellCode reports whether the word after -c is code. Not every -c takes code, so two forms do not
// count: one shell word, as in wc -c '*.log', and the rest of a line, as in uniq -c '| sort'.
func isShellCode(word string) bool {
	if strings.IndexAny(strings.TrimSpace(word), "|&;<>") == 0 {
		return false
	}

	count := 0
	for _, err := range syntax.NewParser().WordsSeq(strings.NewReader(word)) {
		if err != nil { // an operator, or another language
			return true
		}
		count++
	}
	return count > 1
}

// isTyped reports whether a person typed the command line, even if its stdin is redirected.
func (e *Env) isTyped() bool {
	if e.InTTY || e.OpenTerminal == nil {
		return e.InTTY
	}
	in, out, err := e.OpenTerminal()
	if err != nil {
		return false
	}
	defer in.Close()
	defer out.Close()
	return isForegroundJob(in)
}

// variableFlag matches --env in all its forms.
var variableFlag = OnFirstUse(`^(-e|--env)(=|$)`)

// ambiguous returns an error whose hint has the command line for each likely meaning of words.
func (e *Env) ambiguous(words []string, format string, args ...any) error {
	err := Usagef(format, args...)
	before := slices.Clone(e.Args[:max(0, len(e.Args)-len(words))])
	before = slices.DeleteFunc(before, func(arg string) bool { return arg == "--" })

	// A variable's value can be a secret, and a hint does not keep control characters.
	if slices.ContainsFunc(before, variableFlag().MatchString) || strings.ContainsFunc(strings.Join(e.Args, ""), unicode.IsControl) {
		return err.WithHint("add --args exact to pass each word unchanged, or --args join to let the host's shell read them")
	}

	start := ExactLine(append([]string{"fleet"}, before...))
	hint := "to pass each word unchanged, run:\n       " + start + " --args exact -- " + ExactLine(words)
	if script := shellReading(words); script != posixLine(words) {
		return err.WithHint("%s\n     to let the host's shell read the syntax, run:\n       %s -- %s", hint, start, run.Quote(script))
	}
	return err.WithHint("%s\n     to let the host's shell read the syntax, quote the whole command as one word", hint)
}

// restOfLine matches a word that continues a command line, such as "| sort".
var restOfLine = OnFirstUse(`^(\|\|?|&&|;) `)

// shellReading returns a script in which only the words that look like shell syntax lose their quotes.
// The user may paste it, so the | of a pattern such as 'disk|net' must not become a pipe.
func shellReading(words []string) string {
	script := make([]string, len(words))
	operators := operatorsAmong(words)
	for i, word := range words {
		isExpansion := !strings.ContainsAny(word, whitespace+`|&;<>()\'"`) // such as *.log or $HOME
		isLine := i == 0 || restOfLine().MatchString(word)
		forShell := slices.Contains(operators, i) || (mayBeForShell(words, i) && (isExpansion || isLine))

		script[i] = word
		if needsQuotes(word) && !forShell {
			script[i] = run.Quote(word)
		}
	}
	return strings.Join(script, " ")
}
