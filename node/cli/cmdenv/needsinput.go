package cmdenv

// This file recognizes commands that exist to consume their input. ssh forwards stdin and fleet run
// does not, so "cat >file" would empty the file, and "bash -s" would succeed without doing anything.
//
// The search parses the script, and visits each command that inherits the script's stdin. Whether
// such a command is a consumer often depends on where its output goes. The functions below pass that
// down as kept, which is true if stdout is stored or run, and false if it is only printed:
//
//	sort             no consumer: the result is only printed
//	sort >file       sort is a consumer
//	sort | sh        sort is a consumer, because sh runs its output
//	sort <a >file    no consumer: sort does not inherit stdin

import (
	"cmp"
	"path"
	"slices"
	"strings"

	"mvdan.cc/sh/v3/syntax"

	"fleet/node/operator"
)

var (
	// stdinPath matches an argument that names stdin as a file, also as in if=/dev/stdin or @/dev/stdin.
	stdinPath = OnFirstUse(`(^|[=@])(/dev/stdin|/dev/fd/0|/proc/self/fd/0)$`)

	// shellEscape matches an escaped quote, dollar sign or backslash, and captures that character.
	shellEscape = OnFirstUse(`\\(["'$\\])`)

	// shellRunner matches the programs whose -c takes shell code.
	shellRunner = OnFirstUse(`^((a|ba|da|k|z)?sh|su|runuser)$`)

	// tarFromStdin matches arguments such as "xzf -" and "-C /srv -xz".
	tarFromStdin = OnFirstUse(`^(-C \S+ )?-?[jJpvz]*x[jJpvz]*(f ?-( |$)| -f -( |$)|( -C \S+)?$)`)

	// stdinInterpreter matches the programs that run their input if they have no operand.
	stdinInterpreter = OnFirstUse(`^((a|ba|da|k|z)?sh|python[0-9.]*|perl|ruby)$`)

	// shellMode matches shell options that do not affect where the script comes from, such as -eu.
	shellMode = OnFirstUse(`^-[elux]+$`)

	// shellStdinOption matches a shell's -s, with which it runs stdin even if it has operands.
	shellStdinOption = OnFirstUse(`^-[elux]*s[elux]*$`)

	// lineLoopOption matches the options with which perl and ruby apply their code to each line.
	lineLoopOption = OnFirstUse(`^-[alw]*[np][alw]*[eE]$`)

	// connectionOption matches the options of a database client that give it nothing to run.
	connectionOption = OnFirstUse(`^(-[dDhpPuU]|--(database|dbname|host|password|port|user))`)
)

// Values for the parameter kept.
const (
	outputPrinted = false
	outputKept    = true
)

// InputConsumer returns the first program of a script that would store or run the script's own
// stdin, or "". It leaves out programs that only print what they read, and any doubtful case.
func InputConsumer(script string) string {
	return newInputSearch().scriptConsumer(script, outputPrinted)
}

// InputConsumerExceptPrompts is like InputConsumer, but ignores "read" unless the output around it is stored.
func InputConsumerExceptPrompts(script string) string {
	s := newInputSearch()
	s.ignorePrompts = true
	return s.scriptConsumer(script, outputPrinted)
}

// inputSearch is the state of one search through a script.
type inputSearch struct {
	functions map[string]*syntax.Stmt // the bodies of the functions that are defined so far
	followed  map[functionCall]bool   // each is searched once, because functions can be recursive
	depth     int                     // of code within code, as in eval or sh -c

	ignorePrompts bool
}

func newInputSearch() *inputSearch {
	return &inputSearch{functions: map[string]*syntax.Stmt{}, followed: map[functionCall]bool{}}
}

// A functionCall identifies one search of a shell function, whose result depends on kept.
type functionCall struct {
	body *syntax.Stmt
	kept bool
}

// maxCodeDepth bounds the time spent on code within code, each level of which is parsed again.
const maxCodeDepth = 8

// scriptConsumer parses shell code and returns its first consumer, or "".
func (s *inputSearch) scriptConsumer(script string, kept bool) string {
	if s.depth >= maxCodeDepth {
		return ""
	}
	s.depth++
	defer func() { s.depth-- }()

	file, err := parseShell([]string{script})
	if err != nil {
		return ""
	}
	return s.firstConsumer(file, kept)
}

// firstConsumer searches the commands under root that inherit its stdin.
func (s *inputSearch) firstConsumer(root syntax.Node, kept bool) (program string) {
	inputReplaced := false // after "exec <file", no later command has the script's stdin

	// The callback returns true to descend into a node. Most cases search the node's children
	// themselves, because kept can change on the way down.
	syntax.Walk(root, func(node syntax.Node) bool {
		if program != "" || inputReplaced {
			return false
		}

		switch node := node.(type) {
		case *syntax.FuncDecl:
			// Its input depends on the caller, so it is searched where it is called.
			if node.Name != nil {
				s.functions[node.Name.Value] = node.Body
			}
		case *syntax.Stmt:
			program = s.consumerIn(node, kept)
			inputReplaced = isExec(node) && hasOtherInput(node)
		case *syntax.CmdSubst:
			// The output of $(...) is always kept.
			program = s.firstConsumer(&syntax.Block{Stmts: node.Stmts}, outputKept)
		case *syntax.ProcSubst:
			// The commands in <(...) inherit stdin, but those in >(...) read a pipe.
			return node.Op == syntax.CmdIn
		default:
			return true
		}
		return false
	})
	return program
}

// consumerIn returns the first consumer in one statement, taking its redirections into account.
func (s *inputSearch) consumerIn(statement *syntax.Stmt, kept bool) string {
	if statement.Cmd == nil || hasOtherInput(statement) {
		return ""
	}
	kept = keepsOutput(statement, kept)

	switch command := statement.Cmd.(type) {
	case *syntax.BinaryCmd:
		if command.Op == syntax.Pipe || command.Op == syntax.PipeAll {
			// Only the left side inherits stdin. The right side decides what becomes of it.
			left, right := command.X, command.Y
			rightKeeps := keepsOutput(right, kept) || s.consumerIn(right, kept) != ""
			return s.consumerIn(left, rightKeeps)
		}
	case *syntax.CallExpr:
		if program := s.callConsumer(operator.Map(command.Args, argumentText), kept); program != "" {
			return program
		}
	}
	return s.firstConsumer(statement.Cmd, kept)
}

// isExec reports whether a statement is "exec" without a program, which redirects the shell itself.
func isExec(statement *syntax.Stmt) bool {
	call, ok := statement.Cmd.(*syntax.CallExpr)
	return ok && len(call.Args) == 1 && call.Args[0].Lit() == "exec"
}

// hasOtherInput reports whether a statement redirects its stdin to something else.
func hasOtherInput(statement *syntax.Stmt) bool {
	return slices.ContainsFunc(statement.Redirs, func(redirect *syntax.Redirect) bool {
		onStdin := redirect.N == nil || redirect.N.Value == "0"
		isInput := strings.HasPrefix(redirect.Op.String(), "<")
		return onStdin && isInput && !stdinPath().MatchString(argumentText(redirect.Word))
	})
}

// keepsOutput applies a statement's redirections to kept. The last one of stdout decides:
// ">file" keeps the output, but ">&2" and ">/dev/null" do not.
func keepsOutput(statement *syntax.Stmt, kept bool) bool {
	for _, redirect := range statement.Redirs {
		onStdout := redirect.N == nil || redirect.N.Value == "1"
		isInput := strings.HasPrefix(redirect.Op.String(), "<")
		if onStdout && !isInput {
			kept = redirect.Op != syntax.DplOut && redirect.Word.Lit() != "/dev/null"
		}
	}
	return kept
}

// argumentText returns a word without its quotes. It returns "" if the word starts with an
// unquoted expansion, which may become any number of arguments.
func argumentText(word *syntax.Word) string {
	switch word.Parts[0].(type) {
	case *syntax.ParamExp, *syntax.CmdSubst:
		return ""
	}
	return unquotedText(word.Parts)
}

func unquotedText(parts []syntax.WordPart) string {
	var text strings.Builder
	for _, part := range parts {
		switch part := part.(type) {
		case *syntax.Lit:
			text.WriteString(shellEscape().ReplaceAllString(part.Value, "$1"))
		case *syntax.SglQuoted:
			text.WriteString(part.Value)
		case *syntax.DblQuoted:
			text.WriteString(unquotedText(part.Parts))
		default:
			text.WriteString("${unknown}")
		}
	}
	return text.String()
}

// callConsumer judges a simple command, including any command or shell code in its arguments.
func (s *inputSearch) callConsumer(words []string, kept bool) string {
	if len(words) == 0 {
		return ""
	}
	program := path.Base(words[0])
	args := words[1:]

	// A function may wrap the program of the same name, so a repeated call is judged as a program.
	call := functionCall{body: s.functions[words[0]], kept: kept}
	if call.body != nil && !s.followed[call] {
		s.followed[call] = true
		return s.consumerIn(call.body, kept)
	}

	if program == "eval" {
		// An empty word stands for an expansion, which must not vanish from the code.
		code := operator.Map(args, func(arg string) string { return cmp.Or(arg, "$unknown") })
		return s.scriptConsumer(strings.Join(code, " "), kept)
	}
	if wrapper, ok := inputWrappers[program]; ok {
		return s.callConsumer(wrapper.wrappedCommand(args), kept)
	}
	if shellRunner().MatchString(program) {
		if code, ok := shellCodeIn(args); ok {
			return s.scriptConsumer(code, kept)
		}
	}

	if program == "read" && s.ignorePrompts && !kept {
		return ""
	}
	if consumesInput(program, args, kept) {
		return words[0]
	}
	return ""
}

// shellCodeIn returns the argument of -c. Other options can come between the two, as in: sh -c -e CODE.
func shellCodeIn(args []string) (string, bool) {
	afterOption := false
	for _, arg := range args {
		if code, ok := strings.CutPrefix(arg, "--command="); ok {
			return code, true
		}
		if afterOption && !otherOption().MatchString(arg) {
			return arg, true
		}
		afterOption = afterOption || codeOption().MatchString(arg)
	}
	return "", false
}

// consumesInput reports whether a program with these arguments would store or run its stdin.
func consumesInput(program string, args []string, kept bool) bool {
	hasPrefix := func(prefix string) bool {
		return slices.ContainsFunc(args, func(arg string) bool { return strings.HasPrefix(arg, prefix) })
	}

	// Assume that a program reads /dev/stdin if given that path, unless it only prints or inspects names.
	if slices.ContainsFunc(args, stdinPath().MatchString) {
		return !slices.Contains([]string{"echo", "printf", "ls", "readlink", "stat", "test", "["}, program)
	}
	if filter, ok := inputFilters[program]; ok {
		return filter.consumes(args, kept)
	}

	switch program {
	case "openssl":
		return opensslReadsInput(args) && (kept || slices.Contains(args, "-out"))
	case "tar":
		return tarFromStdin().MatchString(strings.Join(args, " "))
	case "read": // -u reads another descriptor, and -t has a timeout
		return !hasPrefix("-u") && !hasPrefix("-t")
	case "xargs": // -a reads a file instead
		return !hasPrefix("-a") && !hasPrefix("--arg-file") && !hasPrefix("--version")
	case "sponge", "tee":
		return len(args) > 0 && !hasPrefix("--version") && !hasPrefix("--help")
	case "dd":
		readsStdin := !hasPrefix("if=") && !hasPrefix("count=0")
		storesOutput := kept || hasPrefix("of=")
		return readsStdin && storesOutput
	case "crontab":
		return len(args) == 0 || args[len(args)-1] == "-"
	case "perl", "ruby":
		// "perl -pe CODE" is a filter. In any other form, they are judged as interpreters below.
		if len(args) == 2 && lineLoopOption().MatchString(args[0]) {
			return kept
		}
	case "chpasswd", "iptables-restore":
		return len(args) == 0
	case "mysql", "mariadb", "psql":
		// They run SQL from stdin, unless an option such as -e gives them something else to do.
		// An empty argument is an expansion, which could be such an option.
		isOtherOption := func(arg string) bool { return strings.HasPrefix(arg, "-") && !connectionOption().MatchString(arg) }
		return !slices.ContainsFunc(args, isOtherOption) && !slices.Contains(args, "")
	}

	return stdinInterpreter().MatchString(program) && runsStdin(program, args)
}

// runsStdin reports whether an interpreter with these arguments reads its script from stdin.
func runsStdin(program string, args []string) bool {
	args = slices.DeleteFunc(slices.Clone(args), shellMode().MatchString)
	if len(args) == 0 || args[0] == "-" {
		return true
	}
	return strings.HasSuffix(program, "sh") && shellStdinOption().MatchString(args[0])
}
