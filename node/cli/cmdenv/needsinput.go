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
//
// The rules for individual programs are in inputprograms.go.

import (
	"cmp"
	"path"
	"slices"
	"strings"

	"mvdan.cc/sh/v3/syntax"

	"fleet/node/operator"
)

var (
	// shellEscape matches an escaped quote, dollar sign or backslash, and captures that character.
	shellEscape = OnFirstUse(`\\(["'$\\])`)

	// shellRunner matches the programs whose -c takes shell code.
	shellRunner = OnFirstUse(`^((a|ba|da|k|z)?sh|su|runuser)$`)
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
			return s.pipeConsumer(command.X, command.Y, kept)
		}
	case *syntax.CallExpr:
		words := operator.Map(command.Args, argumentText)
		if program := s.callConsumer(words, kept); program != "" {
			return program
		}
	}

	// Search the nested commands, such as the body of a loop or a $(...) in an argument.
	return s.firstConsumer(statement.Cmd, kept)
}

// pipeConsumer returns the first consumer in "left | right". Only left inherits stdin. Its output
// is kept if that of right is, as in "cat | sort >file", or if right consumes it, as in "cat | sh".
func (s *inputSearch) pipeConsumer(left, right *syntax.Stmt, kept bool) string {
	if keepsOutput(right, kept) || s.consumerIn(right, kept) != "" {
		return s.consumerIn(left, outputKept)
	}
	return s.consumerIn(left, outputPrinted)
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
		// argumentText turns an expansion into an empty word, which must not vanish from the code.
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
