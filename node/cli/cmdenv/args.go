package cmdenv

// This file turns the words after "--" into a line for the remote shell.
//
// The local shell has already removed their quotes, so the intent can be unclear. The user who types
// rm 'my file' means one argument, but the user who types ls '| wc -l' means a pipeline. --args
// settles that. Without it, a user at a terminal chooses (readings.go), and a script gets guessLine.

import (
	"path"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"
	"mvdan.cc/sh/v3/syntax"

	"fleet/node/operator"
	"fleet/node/operator/run"
	"fleet/node/spec/bashism"
)

// Values of --args and FLEET_ARGS.
const (
	ArgsAuto  = "auto"  // "fleet run" uses guessLine; "fleet exec" behaves as with ArgsExact
	ArgsExact = "exact" // each word is one argument, unchanged
	ArgsJoin  = "join"  // the words are joined with spaces, as ssh does
)

const argsVariable = "FLEET_ARGS"

// ArgsModes lists the values of --args.
var ArgsModes = []string{ArgsExact, ArgsJoin, ArgsAuto}

// ArgsFlag returns the --args flag.
func ArgsFlag() []cli.Flag {
	return []cli.Flag{Opt.Args.Define("`MODE` for the words after --: exact (pass each unchanged), join (join for the shell, like ssh) or auto (" + argsVariable + ")")}
}

// ArgsMode returns the value of --args, or else of FLEET_ARGS.
func (e *Env) ArgsMode(c *cli.Context) (string, error) {
	from, mode := "--args", Opt.Args.Get(c)
	if !Opt.Args.IsSet(c) {
		from, mode = argsVariable, FirstOf(e.Getenv(argsVariable), ArgsAuto)
	}
	if !slices.Contains(ArgsModes, mode) {
		return "", UnknownValue(from, mode, ArgsModes...)
	}
	return mode, nil
}

// ExactLine quotes words so that a POSIX shell passes each on unchanged.
func ExactLine(words []string) string {
	return strings.Join(operator.Map(words, ShellWord), " ")
}

// LoginShellLine is like ExactLine, for an account whose shell may also be tcsh or fish. Even within
// single quotes, tcsh expands ! and fish reads \ as an escape. Outside them, all shells agree.
func LoginShellLine(words []string) string {
	escapes := strings.NewReplacer(`'`, escapedQuote, `!`, `'\!'`, `\`, `'\\'`)
	quote := func(word string) string {
		if !strings.ContainsAny(word, `!\`) {
			return ShellWord(word)
		}
		return "'" + escapes.Replace(word) + "'"
	}
	return strings.Join(operator.Map(words, quote), " ")
}

// CommandLine returns the script for the words of "fleet run", and the shell that
// must run it.
func (e *Env) CommandLine(words []string, mode, shell string) (line, useShell string, err error) {
	line = strings.Join(words, " ")
	if strings.TrimSpace(line) == "" {
		return "", "", Usagef("the command is empty").WithHint(run.SendHint)
	}

	switch mode {
	case ArgsExact:
		return exactScript(words, shell)
	case ArgsAuto:
		return e.guessedScript(words, shell)
	}

	line, err = run.ScriptText([]byte(line), "the command")
	if err != nil {
		return "", "", err
	}
	return line, shell, nil
}

// exactScript is CommandLine for ArgsExact.
func exactScript(words []string, shell string) (line, useShell string, err error) {
	if shell == run.PowerShell {
		return "", "", Usagef("exact arguments are not supported with PowerShell").
			WithHint("use --args join and PowerShell's own quoting")
	}
	joined := strings.Join(words, " ")
	if err := operator.CheckText(joined); err != nil {
		return "", "", Usagef("invalid command: %s", err).WithHint("send binary data with --stdin")
	}

	exact := ExactLine(words)
	addedPOSIXQuotes := exact != joined
	if addedPOSIXQuotes && shell == run.Auto {
		line, useShell = requirePOSIXShell(exact)
		return line, useShell, nil
	}
	return exact, shell, nil
}

// requirePOSIXShell replaces run.Auto for a script with POSIX quotes. On Windows, run.Auto would
// select PowerShell, which reads them differently, so such a host must fail instead. The returned
// script still switches to bash if it has bash syntax.
func requirePOSIXShell(script string) (line, shell string) {
	return bashism.Switch(script), run.Sh
}

// guessedScript is CommandLine for ArgsAuto.
func (e *Env) guessedScript(words []string, shell string) (line, useShell string, err error) {
	joined := strings.Join(words, " ")
	namesInterpreter := strings.HasPrefix(joined, "#!")
	posix := shell != run.PowerShell && !namesInterpreter
	guess := guessLine(quoteCode(words, shell), posix)
	line, err = run.ScriptText([]byte(guess), "the command")
	if err != nil {
		return "", "", err
	}

	if asQuoted := quotedReading(words, shell); Ambiguous(words) && asQuoted != guess {
		chosen, err := e.chooseReading(readings{asQuoted: asQuoted, asSyntax: line, posix: posix})
		if err != nil {
			return "", "", err
		}
		line = chosen
	}

	// PowerShell also accepts plain 'quotes', so only an escapedQuote that was added rules it out.
	addedPOSIXQuotes := strings.Count(line, escapedQuote) > strings.Count(joined, escapedQuote)
	if addedPOSIXQuotes && shell == run.Auto {
		line, useShell = requirePOSIXShell(line)
		return line, useShell, nil
	}
	return line, shell, nil
}

// escapedQuote is how run.Quote writes a single quote. PowerShell would end the string there.
const escapedQuote = `'\''`

// shellSpecial matches a word that sh or bash would split, drop, expand or interpret.
var shellSpecial = OnFirstUse(strings.Join([]string{
	`^$`,                        // an empty word
	`^[#~]`,                     // a comment, or a home directory
	`=(.*:)?~`,                  // a home directory in an assignment, as in PATH=/bin:~/bin
	"[ \t\n|&;<>()$`\\\\\"'*?]", // whitespace or a metacharacter
	`\[.+\]`,                    // a character class, such as [a-z]
	`\{.*(,|\.\.).*\}`,          // a brace expansion, such as {a,b} or {1..3}
}, "|"))

// Ambiguous reports whether the exact and the joined form of words differ in meaning.
// A single word is always a script.
func Ambiguous(words []string) bool {
	return len(words) > 1 && slices.ContainsFunc(words, needsQuotes)
}

// needsQuotes reports whether a shell would change a word. It leaves a final $ alone, as in '^root$'.
func needsQuotes(word string) bool {
	if word != "$" {
		word = strings.TrimSuffix(word, "$")
	}
	return shellSpecial().MatchString(word)
}

// guessLine joins words, and quotes each word after the first that is empty or has
// whitespace, unless it also has shell syntax. Users depend on this rule: do not
// refine it.
//
//	typed                   sent
//	rm 'my file'            rm 'my file'
//	ls '| wc -l'            ls | wc -l
//	true '&&' 'uname -s'    true && uname -s    (see removeHarmfulQuotes)
func guessLine(words []string, posix bool) string {
	parts := slices.Clone(words)
	for i, w := range words {
		wouldSplit := w == "" || strings.ContainsAny(w, " \t\n")
		hasSyntax := strings.ContainsAny(w, "|&;<>$`\\\"'*?")
		if i > 0 && wouldSplit && !hasSyntax {
			parts[i] = run.Quote(w)
		}
	}

	if posix {
		parts = removeHarmfulQuotes(parts, words)
	}
	return strings.Join(parts, " ")
}

// removeHarmfulQuotes undoes the added quotes with which a line cannot work in a POSIX shell.
// parts[i] is words[i], either quoted or unchanged. It may modify parts.
func removeHarmfulQuotes(parts, words []string) []string {
	// Removing quotes changes how the rest of the line parses, so repeat until nothing changes.
	for !slices.Equal(parts, words) {
		script, err := parseShell(parts)
		if err != nil {
			if _, err := parseShell(words); err == nil {
				return words // the quotes hide a keyword such as "do"
			}
			return parts // the quotes are not the cause
		}
		if changed := unquotePrograms(script, parts, words); !changed {
			break
		}
	}
	return parts
}

func parseShell(parts []string) (*syntax.File, error) {
	return syntax.NewParser().Parse(strings.NewReader(strings.Join(parts, " ")), "")
}

// unquotePrograms removes the added quotes from each part that is really a whole command line,
// but that the shell would treat as a program name, as in: true && 'uname -s'. It reports
// whether it changed any part.
func unquotePrograms(script *syntax.File, parts, words []string) (changed bool) {
	quotedAt := map[uint]int{} // the index of each quoted part, by its offset in the script
	offset := 0
	for i, part := range parts {
		if part != words[i] {
			quotedAt[uint(offset)] = i
		}
		offset += len(part) + len(" ")
	}

	syntax.Walk(script, func(node syntax.Node) bool {
		if call, ok := node.(*syntax.CallExpr); ok {
			if i, found := quotedCommandLine(call, quotedAt, words); found {
				parts[i] = words[i]
				changed = true
			}
		}
		return true
	})
	return changed
}

// quotedCommandLine returns the index in words of a call's program, if that word was quoted and
// cannot be the name of a program. The program is the first word that is not a wrapper.
func quotedCommandLine(call *syntax.CallExpr, quotedAt map[uint]int, words []string) (index int, found bool) {
	for position, arg := range call.Args {
		i, quoted := quotedAt[arg.Pos().Offset()]
		if !quoted {
			if slices.Contains(wrappers, path.Base(arg.Lit())) {
				continue
			}
			return 0, false // this is the program, and it has no added quotes
		}

		// After a wrapper, the word may be the wrapper's own argument, as in: env 'A=b c'.
		afterWrapper := position > 0
		isOptionOrVariable := strings.HasPrefix(words[i], "-") || strings.Contains(words[i], "=")
		if afterWrapper && isOptionOrVariable {
			return i, false
		}
		return i, !mayBeProgram(words[i])
	}
	return 0, false
}

// wrappers lists the commands that run their first argument as a program.
var wrappers = []string{"command", "doas", "env", "exec", "nice", "nohup", "setsid", "sudo", "xargs"}

// laterArgument matches an option or an absolute path after whitespace.
var laterArgument = OnFirstUse(`\s(/|--?\w)`)

// mayBeProgram reports whether a word with whitespace can be the path of a program,
// such as "/opt/my app/run".
func mayBeProgram(word string) bool {
	return strings.Contains(word, "/") && !laterArgument().MatchString(word)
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
