package bashism

// This file recognizes the built-in commands and options that dash lacks.

import (
	"slices"
	"strings"

	"mvdan.cc/sh/v3/syntax"

	"fleet/node/lib/lazyregexp"
)

var bashBuiltins = []string{
	"builtin", "caller", "compgen", "complete", "dirs", "disown", "history", "mapfile", "popd", "pushd", "readarray", "shopt", "source",
}

// bashOptions lists the option letters that only bash has, by command.
var bashOptions = map[string]string{
	"exec":   "acl",
	"hash":   "dlpt",
	"jobs":   "nrs",
	"printf": "v",
	"set":    "BEHPT",
	"trap":   "lp",
	"type":   "afpPt",
	"ulimit": "eiqux",
	"unset":  "n",
	"wait":   "fnp",
}

// Arguments that only bash understands.
var (
	echoOption    = lazyregexp.New(`^-[neE]+$`)                  // echo -e
	bashRead      = lazyregexp.New(`^-r?[adeinNstu]`)            // read -s, read -ra
	bashFormat    = lazyregexp.New(`%[-0-9]*[qQ(]|%'|\\[xuUeE]`) // printf with %q, %(%F)T, %'d or \x41
	bashSetOption = lazyregexp.New(`[-+]\w*o (pipefail|errtrace|functrace|braceexpand|histexpand|history|physical|posix)\b`)
	bashSignal    = lazyregexp.New(`(?i)^(-?SIG[A-Z]|(ERR|DEBUG|RETURN)$)`) // SIGTERM instead of TERM, or a pseudo-signal
)

// isBashCommand reports whether a simple command needs bash because of its name or arguments.
func (f finder) isBashCommand(words []*syntax.Word) bool {
	var args []string
	for _, word := range words {
		args = append(args, textOf(word.Parts))
	}
	if len(args) > 0 && args[0] == "command" { // judge "command echo -e" as "echo -e"
		args = args[1:]
		words = words[1:]
	}
	if len(args) == 0 || f.functions[args[0]] { // the script's own function hides a built-in
		return false
	}

	name, args := args[0], args[1:]
	if slices.Contains(bashBuiltins, name) || hasOption(args, bashOptions[name]) {
		return true
	}
	if len(args) == 0 {
		return name == "read" // without a variable, bash reads into REPLY, and dash fails
	}

	switch name {
	case "cd":
		return f.hasSeveralOperands(words[1:])
	case "echo":
		if args[0] == "-n" { // the only option that dash has
			args = args[1:]
		}
		return len(args) > 0 && echoOption.MatchString(args[0])
	case "printf":
		// An escaped backslash or percent sign starts no directive.
		format := strings.NewReplacer(`\\`, "", "%%", "").Replace(args[0])
		return bashFormat.MatchString(format)
	case "[", "test":
		return isBashTest(args)
	case "read":
		namesNoVariable := slices.Equal(args, []string{"-r"})
		return namesNoVariable || slices.ContainsFunc(args, bashRead.MatchString)
	case "set":
		return bashSetOption.MatchString(strings.Join(args, " "))
	case "kill":
		namesJob := strings.HasPrefix(args[len(args)-1], "%")
		return namesJob || slices.ContainsFunc(args, bashSignal.MatchString)
	case "trap":
		handler, signals := args[0], args[1:]
		return slices.ContainsFunc(signals, bashSignal.MatchString) || f.stringNeedsBash(handler)
	case "eval":
		return f.stringNeedsBash(strings.Join(args, " "))
	case ".":
		// dash passes no arguments, and does not look in the working directory.
		return len(args) > 1 || !strings.ContainsAny(args[0], "/$")
	}
	return false
}

// stringNeedsBash searches code in a string. It goes one level deep, to keep the search linear.
func (f finder) stringNeedsBash(code string) bool {
	if f.inString {
		return false
	}
	f.inString = true // f is a copy, so this affects only the nested search
	return f.search(code) != ""
}

// hasOption reports whether one of the leading options has one of the letters.
func hasOption(args []string, letters string) bool {
	for _, arg := range args {
		if !strings.HasPrefix(arg, "-") || strings.HasPrefix(arg, "--") {
			break
		}
		if strings.ContainsAny(arg, letters) {
			return true
		}
	}
	return false
}

// isBashTest recognizes the operators of test that dash lacks: three unary ones, and == between operands.
func isBashTest(args []string) bool {
	args = slices.DeleteFunc(slices.Clone(args), func(arg string) bool { return arg == "!" || arg == "]" })
	if len(args) == 2 {
		return slices.Contains([]string{"-a", "-v", "-N"}, args[0])
	}
	return len(args) > 2 && slices.Contains(args[1:len(args)-1], "==")
}

func isBashDeclaration(d *syntax.DeclClause) bool {
	if d.Variant.Value == "declare" || d.Variant.Value == "typeset" {
		return true
	}

	// dash has export, readonly and local, but not their options. The parser represents an option,
	// as in "local -r x", as an assignment without a name.
	const bashOnlyLetters = "aAfilnrux"
	return slices.ContainsFunc(d.Args, func(a *syntax.Assign) bool {
		return a.Name == nil && a.Value != nil && hasOption([]string{a.Value.Lit()}, bashOnlyLetters)
	})
}

// hasGNUOptions recognizes "time -v ...", which works only where time is a program, as with dash.
// In bash, time is a keyword, so the parser takes the option for the name of the timed command.
func hasGNUOptions(t *syntax.TimeClause) bool {
	for statement := t.Stmt; statement != nil; {
		switch command := statement.Cmd.(type) {
		case *syntax.BinaryCmd:
			statement = command.X // descend to the first command of a pipeline
		case *syntax.CallExpr:
			return len(command.Args) > 0 && strings.HasPrefix(textOf(command.Args[0].Parts), "-")
		default:
			return false
		}
	}
	return false
}
