package bashism

// /bin/sh is bash on some hosts and a smaller shell, such as dash, on others. This file parses a
// script and looks for syntax that works only in bash, such as [[ -f x ]] or {a,b}.
//
// Some constructs depend on the rest of the script. For example, $UID needs bash only if the script
// has not set UID itself. The search therefore collects definitions before it judges any node.

import (
	"fmt"
	"slices"
	"strings"

	"mvdan.cc/sh/v3/syntax"

	"fleet/node/lib/lazyregexp"
)

const (
	powerShellSpaceOrComment = `(\s|#.*\n|<#(?s:.*?)#>)`
	powerShellFirstStatement = `(using\s|param\s*\(|(begin|process|end)\s*\{)`
)

// powerShellHeader matches a script that starts with a statement that PowerShell only accepts in
// first place, such as param(...), after any comments. The line that Switch prepends would break it.
var powerShellHeader = lazyregexp.New(`(?i)^` + powerShellSpaceOrComment + `*` + powerShellFirstStatement)

// Find returns the start of the first construct that /bin/sh may read differently from bash. It
// returns "" if there is none, or if the script selects its own interpreter.
func Find(script string) string {
	alreadySwitched := Typed(script) != script // Typed removes the line that Switch prepends
	selectsInterpreter := alreadySwitched || strings.HasPrefix(script, "#!")
	if selectsInterpreter || powerShellHeader.MatchString(script) {
		return ""
	}

	f := finder{values: map[string]traits{}, functions: map[string]bool{}}
	firstLine, _, _ := strings.Cut(f.search(script), "\n")
	return fmt.Sprintf("%.40s", firstLine)
}

// A finder searches one script. Its methods take it by value: a nested search in the argument of
// eval or trap shares the maps, but has its own assigned and inString.
type finder struct {
	// A POSIX script may define names that are special to bash, such as source and UID.
	functions map[string]bool
	assigned  names // the special variables that the script has certainly set before the current node

	values   map[string]traits // by variable: how its values can expand without quotes; see words.go
	inString bool              // the search is in the argument of eval or trap
}

// search returns the text of the first bash construct, or "".
func (f finder) search(script string) string {
	statements := parse(script)

	// Work out, for each node, which special variables the script has set by then.
	assignedAt := assignments{}
	assignedAt.followAll(statements, f.assigned)

	var nodes []syntax.Node
	for _, statement := range statements {
		nodes = slices.AppendSeq(nodes, syntax.Preorder(statement))
	}

	// Collect all definitions first, because a function or loop can use one that comes later.
	for _, node := range nodes {
		f.noteDefinition(node)
	}

	for _, node := range nodes {
		f.assigned = assignedAt[node]
		if f.needsBash(node) {
			return sourceOf(node, script)
		}
	}
	return ""
}

func sourceOf(node syntax.Node, script string) string {
	start, end := int(node.Pos().Offset()), int(node.End().Offset())
	if start >= end || end > len(script) { // positions are inexact inside backquotes
		return strings.TrimSpace(script)
	}
	return script[start:end]
}

// noteDefinition records the function that a node defines, or the values that it gives a variable.
func (f finder) noteDefinition(node syntax.Node) {
	switch n := node.(type) {
	case *syntax.FuncDecl:
		if n.Name != nil {
			f.functions[n.Name.Value] = true
		}
	case *syntax.Assign:
		if n.Name != nil && n.Value != nil {
			f.values[n.Name.Value] |= f.valueTraits(n.Value.Parts)
		}
	case *syntax.WordIter:
		f.noteItems(n.Name.Value, n.Items)
	case *syntax.CallExpr:
		// The arguments of set and of a function become the positional parameters.
		if name := commandName(n); name == "set" || f.functions[name] {
			f.noteItems(anyPositional, n.Args[1:])
		}
	}
}

func commandName(call *syntax.CallExpr) string {
	if len(call.Args) == 0 {
		return ""
	}
	return call.Args[0].Lit()
}

// needsBash judges one node, without the nodes below it.
func (f finder) needsBash(node syntax.Node) bool {
	switch n := node.(type) {
	case *syntax.TestClause, *syntax.ArithmCmd, *syntax.ProcSubst, *syntax.CStyleLoop, *syntax.LetClause, *syntax.CoprocClause:
		return true // [[ ]], (( )), <(command), for (( )), let and coproc
	case *syntax.CallExpr:
		return slices.ContainsFunc(n.Args, f.expandsInBash) || f.isBashCommand(n.Args)
	case *syntax.DeclClause:
		return isBashDeclaration(n)
	case *syntax.TimeClause:
		return !hasGNUOptions(n)
	case *syntax.Redirect:
		return isBashRedirect(n)
	case *syntax.BinaryCmd:
		return n.Op == syntax.PipeAll // |&
	case *syntax.FuncDecl:
		return n.RsrvWord || (n.Name != nil && !syntax.ValidName(n.Name.Value)) // "function f", or my-func()
	case *syntax.ForClause:
		return n.Select || n.Braces // select, or { } in place of do and done
	case *syntax.WordIter:
		return slices.ContainsFunc(n.Items, f.expandsInBash)
	case *syntax.CaseItem:
		fallsThrough := n.Op != syntax.Break // ;& or ;;&
		return fallsThrough || slices.ContainsFunc(n.Patterns, f.hasCaretRange)
	case *syntax.Assign:
		configuresBash := n.Name != nil && bashSetting.MatchString(n.Name.Value)
		usesArray := n.Index != nil || n.Array != nil // a[1]=x, or a=(x y)
		return configuresBash || usesArray || n.Append

	case *syntax.SglQuoted:
		return n.Dollar // $'text'
	case *syntax.DblQuoted:
		return n.Dollar // $"text"
	case *syntax.ParamExp:
		return f.isBashExpansion(n)
	case *syntax.CmdSubst:
		return len(n.Stmts) == 1 && n.Stmts[0].Cmd == nil // $(<file)

	case *syntax.ArithmExp:
		return n.Bracket || f.isBashOperand(n.X) // Bracket is $[1+2]
	case *syntax.ParenArithm:
		return f.isBashOperand(n.X)
	case *syntax.UnaryArithm:
		return n.Op == syntax.Inc || n.Op == syntax.Dec || f.isBashOperand(n.X)
	case *syntax.BinaryArithm:
		return n.Op == syntax.Pow || n.Op == syntax.Comma || f.isBashOperand(n.X) || f.isBashOperand(n.Y)
	}
	return false
}

var (
	descriptor = lazyregexp.New(`^([0-9]|-|\$\w*)$`)
	socketPath = lazyregexp.New(`^/dev/(tcp|udp)/`)
)

func isBashRedirect(r *syntax.Redirect) bool {
	if r.N != nil && len(r.N.Value) > 1 { // dash reads the 200 of 200>lock as an argument
		return true
	}

	target := textOf(r.Word.Parts)
	switch r.Op {
	case syntax.RdrAll, syntax.AppAll, syntax.WordHdoc: // &>, &>> and <<<
		return true
	case syntax.DplOut, syntax.DplIn: // dash accepts >&2 and >&-, but not >&file
		return !descriptor.MatchString(target)
	}

	// dash does not expand a pattern here, so ">*.log" creates a file of that name.
	return socketPath.MatchString(target) || strings.Contains(unquotedText(r.Word), "*")
}

// bashVariable matches the variables that bash sets by itself.
var bashVariable = lazyregexp.New(`^(BASH(_[A-Z0-9_]+|OPTS|PID)?|DIRSTACK|EPOCH(REALTIME|SECONDS)|E?UID|FUNCNAME|GROUPS|HOSTNAME|` +
	`(HOST|MACH|OS)TYPE|PIPESTATUS|S?RANDOM|SECONDS|SHELLOPTS|SHLVL|_)$`)

// bashSetting matches the variables that change how bash runs a script.
var bashSetting = lazyregexp.New(`^(BASH_(ARGV0|COMPAT|XTRACEFD)|EXECIGNORE|FUNCNEST|GLOB(IGNORE|SORT)|TIMEFORMAT|TMOUT)$`)

func (f finder) isBashVariable(name string) bool {
	return bashVariable.MatchString(name) && !slices.Contains(f.assigned, name)
}

func (f finder) isBashExpansion(p *syntax.ParamExp) bool {
	// ${!name}, ${name[1]}, ${name:1:2} or ${name/a/b}
	if p.Excl || p.Index != nil || p.Slice != nil || p.Repl != nil {
		return true
	}
	if p.Exp != nil {
		switch p.Exp.Op {
		case syntax.UpperFirst, syntax.UpperAll, syntax.LowerFirst, syntax.LowerAll, syntax.OtherParamOps:
			return true // such as ${name^^} or ${name@Q}
		case syntax.RemSmallPrefix, syntax.RemLargePrefix, syntax.RemSmallSuffix, syntax.RemLargeSuffix:
			// Both shells have ${name#pattern} and ${name%pattern}, so only the pattern matters.
			if p.Exp.Word != nil && f.hasCaretRange(p.Exp.Word) {
				return true
			}
		}
	}
	return p.Param != nil && f.isBashVariable(p.Param.Value)
}

// isBashOperand recognizes a variable without its dollar sign, and a base as in 10#08.
func (f finder) isBashOperand(operand syntax.ArithmExpr) bool {
	word, ok := operand.(*syntax.Word)
	return ok && (f.isBashVariable(word.Lit()) || strings.Contains(unquotedText(word), "#"))
}

var (
	// braces matches a brace expansion: {a,b}, {1..9} or {a..z..2}.
	braces = lazyregexp.New(`\{.*,.*\}|\{(-?\d+\.\.-?\d+|[a-zA-Z]\.\.[a-zA-Z])(\.\.-?\d+)?\}`)

	bashTilde  = lazyregexp.New(`^~[-+](/|$)|^[a-zA-Z_]\w*=~/`) // ~+, ~-, or an argument such as of=~/file
	caretRange = lazyregexp.New(`\[\^.+\]`)                     // [^a]
	escaped    = lazyregexp.New(`(?s)\\.`)                      // a backslash and the character after it
)

// expandsInBash reports whether bash may expand a word differently from dash.
func (f finder) expandsInBash(word *syntax.Word) bool {
	text := unquotedText(word)
	if braces.MatchString(text) || bashTilde.MatchString(text) {
		return true
	}
	return f.wordTraits(word)&(matchesDots|negatesWithCaret) != 0
}

// hasCaretRange recognizes [^a], which dash can read as "^ or a": the opposite of what bash does.
func (f finder) hasCaretRange(word *syntax.Word) bool {
	return f.wordTraits(word)&negatesWithCaret != 0
}

// unquotedText returns a word with a space in place of everything that is quoted or substituted.
func unquotedText(word *syntax.Word) string {
	var text strings.Builder
	for _, part := range word.Parts {
		if literal, ok := part.(*syntax.Lit); ok {
			text.WriteString(escaped.ReplaceAllString(literal.Value, " "))
		} else {
			text.WriteByte(' ')
		}
	}
	return text.String()
}

// textOf returns a word without its quotes. A variable becomes $NAME, and any other substitution $.
func textOf(parts []syntax.WordPart) string {
	var text strings.Builder
	for _, part := range parts {
		switch p := part.(type) {
		case *syntax.Lit:
			text.WriteString(p.Value)
		case *syntax.SglQuoted:
			text.WriteString(p.Value)
		case *syntax.DblQuoted:
			text.WriteString(textOf(p.Parts))
		case *syntax.ParamExp:
			text.WriteByte('$')
			if p.Param != nil && p.Exp == nil {
				text.WriteString(p.Param.Value)
			}
		default:
			text.WriteByte('$')
		}
	}
	return text.String()
}
