package document

// This file recognizes the places in a shell script where a value would run as code. The functions
// whose names end in Place return "" (safePlace) if the value is only data, and otherwise a phrase
// for an error message:
//
//	echo "$value"        ""
//	sudo sh -c "$value"  "in an argument of sh, which would run it as code"
//	echo "$value" | sh   "in the input of sh, which would run it as code"
//
// Commands are recognized by name, so what an unknown program does with a value is not detected.

import (
	"cmp"
	"path"
	"slices"
	"strings"

	"mvdan.cc/sh/v3/syntax"

	"fleet/node/lib/lazyregexp"
)

const (
	inArithmetic   = "in an arithmetic expression, where the shell would evaluate it"
	asVariableName = "in the name or type of a variable, where the shell would evaluate it"
)

// isArithmetic reports whether a node evaluates its child as a number, which in bash can run commands.
func isArithmetic(n, child syntax.Node) bool {
	switch n := n.(type) {
	case *syntax.ArithmExp, *syntax.ArithmCmd, *syntax.LetClause, *syntax.CStyleLoop,
		*syntax.BinaryArithm, *syntax.UnaryArithm, *syntax.ParenArithm:
		return true
	case *syntax.BinaryTest:
		return n.Op >= syntax.TsEql && n.Op <= syntax.TsGtr // -eq, -ne, -le, -ge, -lt and -gt
	case *syntax.ParamExp:
		inSlice := n.Slice != nil && (n.Slice.Offset == child || n.Slice.Length == child)
		return n.Index == child || inSlice
	case *syntax.Assign:
		return n.Index == child
	case *syntax.ArrayElem:
		return n.Index == child
	}
	return false
}

// codePlace describes how the last of nodes would execute the content of child, or returns ""
// if it would not.
func codePlace(nodes []syntax.Node, child syntax.Node) string {
	n := nodes[len(nodes)-1]
	if isArithmetic(n, child) {
		return inArithmetic
	}

	switch n := n.(type) {
	case *syntax.UnaryTest: // [[ -v VALUE ]]
		if n.Op == syntax.TsVarSet || n.Op == syntax.TsRefVar {
			return asVariableName
		}
	case *syntax.DeclClause: // export "VALUE", or declare -i n=VALUE
		a, ok := child.(*syntax.Assign)
		if !ok {
			return ""
		}
		inName := a.Name == nil && !assignment.MatchString(wordText(a.Value))
		if inName || slices.ContainsFunc(n.Args, isEvaluatingOption) {
			return asVariableName
		}
	case *syntax.Assign: // PATH=VALUE
		if n.Name != nil && codeVariable.MatchString(n.Name.Value) {
			return "in " + n.Name.Value + ", which decides what runs"
		}
	case *syntax.CallExpr: // eval VALUE
		word, ok := child.(*syntax.Word)
		if !ok {
			return ""
		}
		if at := slices.Index(n.Args, word); !setsAwkVariable(n, at) {
			return argumentPlace(wordTexts(n.Args[:at]), wordText(word))
		}
	case *syntax.BinaryCmd: // echo VALUE | sh
		if pipesFrom(n, child) {
			return inputPlace(n.Y)
		}
	case *syntax.Stmt: // sh <<< VALUE
		if readsFrom(n, child) {
			return inputPlace(n.Cmd)
		}
	}
	return ""
}

// isEvaluatingOption reports whether an argument of a command such as declare makes the shell
// evaluate the value: as an integer (-i), a name reference (-n) or an array (-a, -A).
func isEvaluatingOption(argument *syntax.Assign) bool {
	if argument.Name != nil {
		return false
	}
	text := wordText(argument.Value)
	return strings.HasPrefix(text, "-") && strings.ContainsAny(text, "inaA")
}

var (
	inputOperators = []syntax.RedirOperator{syntax.RdrIn, syntax.Hdoc, syntax.DashHdoc, syntax.WordHdoc}

	assignment   = lazyregexp.New(`^[A-Za-z_]\w*=`)
	codeVariable = lazyregexp.New(`^(PATH|ENV|BASH_ENV|PS4|PROMPT_COMMAND|LD_\w+)$`)
	codeOption   = lazyregexp.New(`^(-[a-zA-Z]*[ceErf]|--(command|eval|expression|file)|-Command)$`)
	duration     = lazyregexp.New(`^[0-9.]+[smhd]?$`)

	// counter matches commands that print only a count and no file names: wc with no file
	// argument, and grep -c with at most one.
	counter = lazyregexp.New(`^(wc( -[a-z]+)*|grep -[EFiv]*c[EFivwx]*( --)? \S+( [^\s$*?[]+)?)$`)

	readers = []string{"read", "mapfile", "readarray"}

	// evaluators are commands that run their arguments as code.
	evaluators = []string{"eval", "ssh", "su", "runuser", "trap", "alias", "watch", "at", "batch", "crontab", "iex", "Invoke-Expression"}

	// launchers are wrapper commands, such as sudo, that run the command that follows their options.
	launchers = []string{
		"sudo", "doas", "env", "exec", "command", "builtin", "nohup", "nice", "ionice", "timeout", "time", "xargs", "setsid", "stdbuf",
		"chroot", "flock", "busybox", "systemd-run", "nsenter",
	}
)

// wordText returns a word without its quotes, and with "$" for each expansion.
func wordText(w *syntax.Word) string {
	if w == nil {
		return ""
	}
	var text strings.Builder
	for _, part := range w.Parts {
		switch part := part.(type) {
		case *syntax.Lit:
			text.WriteString(strings.ReplaceAll(part.Value, `\`, ""))
		case *syntax.SglQuoted:
			text.WriteString(part.Value)
		case *syntax.DblQuoted:
			text.WriteString(wordText(&syntax.Word{Parts: part.Parts}))
		default:
			text.WriteString("$")
		}
	}
	return text.String()
}

func wordTexts(words []*syntax.Word) []string {
	texts := make([]string, len(words))
	for i, w := range words {
		texts[i] = wordText(w)
	}
	return texts
}

// program returns the name of a command without its directory and version: "python" for
// /usr/bin/python3.12.
func program(word string) string {
	return cmp.Or(strings.TrimRight(path.Base(word), "0123456789."), word)
}

// withoutLaunchers returns the words of a command without the launchers that precede it: "ls -l"
// for "sudo -u app nice ls -l".
func withoutLaunchers(words []string) []string {
	for len(words) > 0 && slices.Contains(launchers, program(words[0])) {
		words = skipLauncherArguments(program(words[0]), words[1:])
	}
	return words
}

// skipLauncherArguments drops the arguments that precede the command that a launcher runs.
func skipLauncherArguments(launcher string, arguments []string) []string {
	expectsOperand := launcher == "chroot" || launcher == "flock" // a directory or lock file precedes the command
	for len(arguments) > 0 {
		word := arguments[0]
		takesValue := len(word) == 2 && word[0] == '-' && strings.Contains(valueOptions[launcher], word[1:])
		switch {
		case takesValue && len(arguments) > 1:
			arguments = arguments[2:]
		case strings.HasPrefix(word, "-"), assignment.MatchString(word), duration.MatchString(word):
			arguments = arguments[1:]
		case expectsOperand:
			expectsOperand = false
			arguments = arguments[1:]
		default:
			return arguments
		}
	}
	return arguments
}

// valueOptions maps each launcher to its option letters that take a non-numeric argument.
var valueOptions = map[string]string{
	"sudo": "ugDhpRrt", "doas": "uC", "env": "uC", "exec": "a", "timeout": "s", "time": "fo", "xargs": "adEI", "stdbuf": "ioe",
	"ionice": "c", "systemd-run": "upEM", "nsenter": "t",
}

// argumentPlace describes how a command that starts with before would execute word, or returns
// "" if it would not.
func argumentPlace(before []string, word string) string {
	words := withoutLaunchers(before)
	if len(words) == 0 {
		// A launcher such as env can set a variable for the command that follows.
		setsVariable := len(before) > 0 && assignment.MatchString(word)
		variableName, _, _ := strings.Cut(word, "=")
		if setsVariable && !codeVariable.MatchString(variableName) {
			return ""
		}
		return asCommand
	}

	name := program(words[0])
	last := words[len(words)-1]
	afterCodeOption := codeOption.MatchString(last)
	sourced := len(words) == 1 && (name == "." || name == "source")
	unknownProgram := name == "$" // see wordText
	takesVariableNames := slices.Contains(readers, name) || name == "unset" || name == "getopts"
	afterVariableOption := last == "-v" && slices.Contains([]string{"printf", "test", "["}, name)
	switch {
	case last == "-exec" || last == "-execdir": // options of find
		return asCommand
	case takesVariableNames, afterVariableOption:
		return asVariableName
	case slices.Contains(evaluators, name), sourced, unknownProgram && afterCodeOption:
		return inArgumentOf + name + runAsCode
	}
	return interpreterArgumentPlace(words)
}

// interpreterArgumentPlace is argumentPlace for the word that follows words, if an interpreter
// would take it as its program. That is so after "sh -c" and "python3", but not "python3 tool.py".
func interpreterArgumentPlace(words []string) string {
	afterCodeOption := codeOption.MatchString(words[len(words)-1])
	for i, w := range words { // the interpreter may not be the first word, as in "docker exec NAME sh -c"
		name := program(w)
		if !slices.Contains(interpreters, name) {
			continue
		}
		expectsProgram := i == 0 && !hasProgram(words[1:])
		if afterCodeOption || expectsProgram {
			return inArgumentOf + name + runAsCode
		}
	}
	return ""
}

// setsAwkVariable reports whether an argument is name="..." after awk's option -v, which is only data.
func setsAwkVariable(call *syntax.CallExpr, at int) bool {
	if at < 2 {
		return false
	}
	isAwk := slices.Contains([]string{"awk", "gawk", "mawk"}, path.Base(call.Args[0].Lit()))
	if !isAwk || call.Args[at-1].Lit() != "-v" || len(call.Args[at].Parts) != 2 {
		return false
	}

	name, isLiteral := call.Args[at].Parts[0].(*syntax.Lit)
	_, isQuoted := call.Args[at].Parts[1].(*syntax.DblQuoted)
	if !isLiteral || !isQuoted {
		return false
	}
	isOnlyNameAndEquals := assignment.FindString(name.Value) == name.Value
	hasPlaceholder := strings.Contains(name.Value, markPrefix)
	return isOnlyNameAndEquals && !hasPlaceholder
}

// hasProgram reports whether the arguments of an interpreter include its program or a script file.
func hasProgram(arguments []string) bool {
	previous := ""
	for _, w := range arguments {
		if w == "-" || w == "-s" || w == "/dev/stdin" {
			return false // the program comes from standard input
		}

		// The interpreter's options are unknown, so guess: a word after an option is that option's
		// value, as in "bash -o pipefail", unless it looks like a path or code, as in "bash -x run.sh".
		afterOption := strings.HasPrefix(previous, "-") && !codeOption.MatchString(previous)
		looksLikeProgram := len(w) >= 3 && strings.ContainsAny(w, "./{") && !assignment.MatchString(w)
		isValue := afterOption && !looksLikeProgram
		if !strings.HasPrefix(w, "-") && !isValue {
			return true
		}
		previous = w
	}
	return false
}

// inputPlace describes the command in n that would execute its standard input, or returns "".
func inputPlace(n syntax.Node) (where string) {
	syntax.Walk(n, func(n syntax.Node) bool {
		if where != "" {
			return false
		}
		if call, ok := n.(*syntax.CallExpr); ok && len(call.Args) > 0 {
			where = commandInputPlace(wordTexts(call.Args))
		}
		return true
	})
	return where
}

// commandInputPlace is inputPlace for the words of a single command.
func commandInputPlace(command []string) string {
	words := withoutLaunchers(command)
	if len(words) == 0 {
		words = []string{"sh"} // a launcher with no command, such as "sudo -s", may start a shell
	}

	name := program(words[0])
	asCode := "in the input of " + name + runAsCode
	isInterpreter := slices.Contains(interpreters, name) || name == "."
	switch {
	case slices.Contains(evaluators, name):
		return asCode
	case !isInterpreter:
		return safePlace
	case slices.Contains(command, "xargs"): // the input becomes the interpreter's arguments
		return asCode
	case name == "sed" || strings.HasSuffix(name, "awk"): // these filter their input
		return safePlace
	case hasProgram(words[1:]): // as in "python3 tool.py"
		return safePlace
	}
	return asCode
}
