package kit

// This file recognizes commands that exist to consume their input. ssh forwards stdin and fleet run
// does not, so "cat >file" would empty the file, and "bash -s" would succeed without doing anything.

import (
	"path"
	"slices"
	"strings"

	"mvdan.cc/sh/v3/syntax"
)

var (
	// stdinInterpreter matches the programs that run their input if they have no operand.
	stdinInterpreter = OnFirstUse(`^((a|ba|da|k|z)?sh|python[0-9.]*|perl|ruby)$`)
	shellMode        = OnFirstUse(`^-[elux]+$`)
	shellStdinOption = OnFirstUse(`^-[elux]*s[elux]*$`)

	// connectionOption matches the options of a database client that give it nothing to run.
	connectionOption = OnFirstUse(`^(-[dDhpPuU]|--(database|dbname|host|password|port|user))`)
)

// InputConsumer returns the first program of a script that would store or run the script's own
// stdin, or "". It leaves out programs that only print what they read, and any doubtful case.
func InputConsumer(script string) string {
	file, err := parseShell([]string{script})
	if err != nil {
		return ""
	}
	return firstConsumer(file.Stmts...)
}

func firstConsumer(statements ...*syntax.Stmt) string {
	for _, statement := range statements {
		if program := consumerIn(statement); program != "" {
			return program
		}
	}
	return ""
}

func consumerIn(statement *syntax.Stmt) string {
	toFile := false
	for _, redirect := range statement.Redirs {
		operator := redirect.Op.String()
		if strings.HasPrefix(operator, "<") {
			return "" // it has other input
		}
		if redirect.N == nil && redirect.Op != syntax.DplOut {
			toFile = true
		}
	}

	switch command := statement.Cmd.(type) {
	case *syntax.Subshell:
		return firstConsumer(command.Stmts...)
	case *syntax.BinaryCmd:
		if command.Op == syntax.Pipe || command.Op == syntax.PipeAll {
			return consumerIn(command.X) // the rest reads the pipe
		}
		return firstConsumer(command.X, command.Y)
	case *syntax.CallExpr:
		words := withoutSudo(leadingTexts(command.Args))
		if len(words) > 0 && consumesInput(path.Base(words[0]), words[1:], toFile) {
			return words[0]
		}
	}
	return ""
}

// leadingTexts returns each word up to its first quote or substitution.
func leadingTexts(words []*syntax.Word) []string {
	texts := make([]string, len(words))
	for i, word := range words {
		if literal, ok := word.Parts[0].(*syntax.Lit); ok {
			texts[i] = literal.Value
		}
	}
	return texts
}

func withoutSudo(words []string) []string {
	switch {
	case len(words) > 3 && words[0] == "sudo" && words[1] == "-u":
		return words[3:]
	case len(words) > 1 && words[0] == "sudo":
		return words[1:]
	}
	return words
}

// consumesInput judges one program. toFile is set if its stdout is redirected.
func consumesInput(program string, args []string, toFile bool) bool {
	hasPrefix := func(prefix string) bool {
		return slices.ContainsFunc(args, func(arg string) bool { return strings.HasPrefix(arg, prefix) })
	}
	onlyStdin := len(args) == 0 || slices.Equal(args, []string{"-"})

	switch program {
	case "cat", "gzip", "xz", "zstd":
		return toFile && onlyStdin
	case "tee":
		return len(args) > 0 && !hasPrefix("--version") && !hasPrefix("--help")
	case "dd":
		return hasPrefix("of=") && !hasPrefix("if=") && !hasPrefix("count=0")
	case "crontab":
		return len(args) == 0 || args[len(args)-1] == "-"
	case "chpasswd", "iptables-restore":
		return len(args) == 0
	case "mysql", "mariadb", "psql":
		isOtherOption := func(arg string) bool { return strings.HasPrefix(arg, "-") && !connectionOption().MatchString(arg) }
		return !slices.ContainsFunc(args, isOtherOption) && !slices.Contains(args, "")
	}

	if !stdinInterpreter().MatchString(program) {
		return false
	}
	args = slices.DeleteFunc(slices.Clone(args), shellMode().MatchString)
	if len(args) == 0 || args[0] == "-" {
		return true
	}
	return strings.HasSuffix(program, "sh") && shellStdinOption().MatchString(args[0])
}
