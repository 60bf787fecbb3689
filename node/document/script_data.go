package document

// This file checks that a script cannot execute an untrusted value, such as the output of a host.
//
// The caller replaces each such value with a placeholder (see marks). shell.places looks only at
// the construct directly around a placeholder. This check looks at all enclosing constructs, and
// follows the value through variables, so it also rejects
//
//	name="{{ Value }}"; eval "$name"
//
// It ignores the order of statements: a variable that is assigned an untrusted value anywhere is
// untrusted everywhere. It cannot know what a program does with its arguments or with a file.
//
// An error combines two phrases: "what" names the value, such as "$name", and "where" is its place,
// such as "in the #! line". The functions whose names end in Place return "" for a safe place.

import (
	"cmp"
	"fmt"
	"path"
	"regexp"
	"slices"
	"strings"

	"mvdan.cc/sh/v3/syntax"

	"fleet/node/lib/lazyregexp"
)

// scriptData tracks the untrusted values of one script.
type scriptData struct {
	marks     *marks
	untrusted []int    // indexes into marks
	variables []string // names of variables that hold untrusted values

	// pasted is set if safe values replace their placeholders as text, as in a document.
	pasted bool

	tracking Tracking

	// These fields are used only with TrackIndirect.
	functions map[string]bool   // see followedFunctions
	arguments map[argument]bool // their arguments that can be untrusted
	enclosing []string          // the functions around the node that walk is visiting

	iterated []int // placeholders in the list of a for loop; set by check
	examined uint  // total bytes of shell commands scanned; see maxExamined
}

// firstReference returns the first untrusted reference in a text, such as "{{ Name }}", or "".
func (d *scriptData) firstReference(text string) string {
	if !strings.Contains(text, d.marks.prefix) {
		return ""
	}
	for _, i := range d.untrusted {
		if strings.Contains(text, d.marks.mark(i)) {
			return "{{ " + d.marks.names[i] + " }}"
		}
	}
	return ""
}

// check rejects a script that could execute an untrusted value. shell.places must already have
// accepted its placeholders.
func (d *scriptData) check(script string, isPowerShell bool) error {
	if i := slices.IndexFunc(d.variables, codeVariable.MatchString); i >= 0 {
		return errUntrustedValue("the value", "in "+d.variables[i]+", which decides what runs")
	}
	if isPowerShell {
		return d.checkPowerShell(script)
	}
	return d.checkBourne(script)
}

// checkBourne is check for a script that does not run in PowerShell.
func (d *scriptData) checkBourne(script string) error {
	if line, _, _ := strings.Cut(script, "\n"); strings.HasPrefix(line, "#!") {
		if what := d.firstReference(line); what != "" {
			return errUntrustedValue(what, "in the #! line")
		}
	}

	isMentioned := func(name string) bool { return strings.Contains(script, name) }
	if d.firstReference(script) == "" && !slices.ContainsFunc(d.variables, isMentioned) {
		return nil
	}

	where := wholeScriptPlace(script)
	if strings.HasPrefix(where, inScriptFor) {
		return nil // a non-shell script gets values only through its environment
	}
	if where != "" {
		return errUntrustedValue(cmp.Or(d.firstReference(script), "a variable"), where)
	}

	file, err := syntax.NewParser(syntax.Variant(syntax.LangBash)).Parse(strings.NewReader(script), "")
	if err != nil {
		return err
	}

	d.functions = followedFunctions(file)
	d.arguments = map[argument]bool{}

	// Repeat until a pass finds no further variable or function that holds an untrusted value.
	for range maxAssignments {
		known := len(d.variables) + len(d.arguments)
		if err := d.walk(file); err != nil {
			return err
		}
		if len(d.variables)+len(d.arguments) == known {
			return nil
		}
		if len(d.variables) > maxScriptValues {
			break
		}
	}
	if len(d.variables) == 0 {
		return errUntrustedValue(d.firstReference(script), "passed through so many functions")
	}
	return errUntrustedValue("$"+d.variables[len(d.variables)-1], "copied through so many variables")
}

// wholeScriptPlace returns the place that applies to all of a script because it is for another
// interpreter or cannot be parsed, or else "". To find out, it appends a comment with a placeholder,
// which is safe in any valid shell script.
func wholeScriptPlace(script string) string {
	probe := newMarks([]any{script})
	probed := script + "# " + probe.add("") + "\n"
	return bournePlaces(probed, probe)[0]
}

// maxAssignments limits the passes that track untrusted values through variables. Each pass
// follows at least one more assignment.
const maxAssignments = 20

// maxExamined limits the bytes scanned per script. Voters run this check, and its cost is
// quadratic in the length of a shell command.
const maxExamined = 8 << 20

// walk checks each use of an untrusted value. Variables that are assigned such a value are
// added to d.variables.
func (d *scriptData) walk(file *syntax.File) (err error) {
	var nodes []syntax.Node // path from the root to the current node
	syntax.Walk(file, func(n syntax.Node) bool {
		if n == nil { // the walk has finished the children of the last node
			if _, ok := nodes[len(nodes)-1].(*syntax.FuncDecl); ok {
				d.enclosing = d.enclosing[:len(d.enclosing)-1]
			}
			nodes = nodes[:len(nodes)-1]
			return true
		}

		nodes = append(nodes, n)
		if function, ok := n.(*syntax.FuncDecl); ok {
			d.enclosing = append(d.enclosing, functionName(function))
		}

		if d.tracking == TrackIndirect {
			d.assignFromArguments(n)
		}
		if lit, ok := n.(*syntax.Lit); ok && err == nil {
			err = d.checkLiteral(lit, nodes)
		}
		return true
	})
	return err
}

// checkLiteral returns an error if lit is an untrusted value or variable in an unsafe context. nodes is
// the path from the root of the syntax tree to lit.
func (d *scriptData) checkLiteral(lit *syntax.Lit, nodes []syntax.Node) error {
	if what := d.firstReference(lit.Value); what != "" {
		return d.checkEnclosingNodes(what, lit, nodes)
	}
	if !d.isUntrusted(lit.Value) {
		return nil
	}

	what := "$" + lit.Value
	switch parent := nodes[len(nodes)-2].(type) {
	case *syntax.ParamExp:
		if parent.Length {
			return nil // ${#name} is only a number
		}
		transforms := parent.Exp != nil && parent.Exp.Op == syntax.OtherParamOps // such as ${name@P}
		indirect := parent.Excl                                                  // ${!name}
		if indirect || transforms {
			return errUntrustedValue(what, "in an expansion that would evaluate it")
		}
		return d.checkEnclosingNodes(what, lit, nodes)
	case *syntax.Word: // in arithmetic, a bare name refers to a variable
		grandparent := nodes[len(nodes)-3]
		if isArithmetic(grandparent, parent) && syntax.ValidName(lit.Value) {
			return errUntrustedValue(what, inArithmetic)
		}
	}
	return nil
}

// checkEnclosingNodes checks each construct around an untrusted literal, from the innermost one outward, and
// records the variables that receive its value. what names the value in errors.
func (d *scriptData) checkEnclosingNodes(what string, lit *syntax.Lit, nodes []syntax.Node) error {
	for i := len(nodes) - 2; i >= 0; i-- {
		d.examined += examinationCost(nodes[:i+1])
		if d.examined > maxExamined {
			return fmt.Errorf("the script uses %s too often to be checked: move the code to a file on the host, and pass the value as an argument", what)
		}

		child := nodes[i+1]
		if where := codePlace(nodes[:i+1], child); where != "" {
			return errUntrustedValue(what, where)
		}

		switch n := nodes[i].(type) {
		case *syntax.CmdSubst:
			if len(n.Stmts) == 1 && printsCount(n.Stmts[0]) {
				return nil // only a number leaves this substitution
			}
		case *syntax.WordIter:
			// If only a word is between the loop's list and lit, then lit has no quotes.
			isGrandparent := i == len(nodes)-3
			if isGrandparent {
				d.marks.each(lit.Value, func(mark int) { d.iterated = append(d.iterated, mark) })
			}
		case *syntax.Redirect:
			if d.pasted && n.Hdoc == child && d.canEqual(lit.Value, n.Word.Lit()) {
				return errUntrustedValue(what, "on a line that could end its here-document")
			}
		}

		d.taintReceivers(nodes[i], child)
		if d.tracking == TrackIndirect {
			if err := d.taintIndirect(what, nodes[i], child); err != nil {
				return err
			}
		}
	}
	return nil
}

// examinationCost returns what checking the last of nodes counts toward maxExamined: one, plus the
// length of the command that the check scans, if any.
func examinationCost(nodes []syntax.Node) uint {
	switch n := nodes[len(nodes)-1].(type) {
	case *syntax.CallExpr, *syntax.DeclClause, *syntax.BinaryCmd:
		return 1 + n.End().Offset() - n.Pos().Offset()
	case *syntax.Redirect:
		statement := nodes[len(nodes)-2]
		return 1 + statement.End().Offset() - statement.Pos().Offset()
	}
	return 1
}

// taintReceivers marks as untrusted the variables that n sets from child, which holds an
// untrusted value.
func (d *scriptData) taintReceivers(n, child syntax.Node) {
	switch n := n.(type) {
	case *syntax.BinaryCmd:
		if pipesFrom(n, child) {
			d.taintReadVariables(n.Y)
		}
	case *syntax.Stmt:
		if readsFrom(n, child) {
			d.taintReadVariables(n.Cmd)
		}
	case *syntax.CallExpr:
		if len(n.Args) > 0 && n.Args[0].Lit() == "set" {
			// The value can end up in any positional parameter.
			for _, name := range "123456789*@" {
				d.taintVariable(&syntax.Lit{Value: string(name)})
			}
		}
	case *syntax.Assign:
		d.taintVariable(n.Name)
	case *syntax.WordIter:
		d.taintVariable(n.Name)
	}
}

// pipesFrom reports whether cmd has the form "child | ...".
func pipesFrom(cmd *syntax.BinaryCmd, child syntax.Node) bool {
	isPipe := cmd.Op == syntax.Pipe || cmd.Op == syntax.PipeAll
	return isPipe && cmd.X == child
}

// readsFrom reports whether child redirects the input of the statement's command, as a here-document does.
func readsFrom(statement *syntax.Stmt, child syntax.Node) bool {
	redirect, ok := child.(*syntax.Redirect)
	return ok && statement.Cmd != nil && slices.Contains(inputOperators, redirect.Op)
}

// taintVariable marks a variable as untrusted.
func (d *scriptData) taintVariable(name *syntax.Lit) {
	if name != nil && !slices.Contains(d.variables, name.Value) {
		d.variables = append(d.variables, name.Value)
	}
}

// taintReadVariables marks as untrusted the variables that commands in n read from standard input.
func (d *scriptData) taintReadVariables(n syntax.Node) {
	syntax.Walk(n, func(n syntax.Node) bool {
		call, ok := n.(*syntax.CallExpr)
		if !ok || len(call.Args) == 0 || !slices.Contains(readers, call.Args[0].Lit()) {
			return true
		}

		if d.tracking == TrackIndirect {
			d.assignDefaultOfReader(wordTexts(call.Args))
		}
		for _, word := range call.Args[1:] {
			if name := word.Lit(); syntax.ValidName(name) && len(d.variables) <= maxScriptValues {
				d.taintVariable(&syntax.Lit{Value: name})
			}
		}
		return true
	})
}

// printsCount reports whether a command or pipeline prints only numbers, whatever its input is.
func printsCount(s *syntax.Stmt) bool {
	if pipe, ok := s.Cmd.(*syntax.BinaryCmd); ok && pipe.Op == syntax.Pipe {
		return printsCount(pipe.Y)
	}
	call, ok := s.Cmd.(*syntax.CallExpr)
	return ok && counter.MatchString(strings.Join(wordTexts(call.Args), " "))
}

// canEqual reports whether substituting untrusted values could make any line in lines equal to word.
// For example, the line "E{{ Value }}" could become "EOF", and end a here-document early.
func (d *scriptData) canEqual(lines, word string) bool {
	for line := range strings.SplitSeq(lines, "\n") {
		if d.firstReference(line) == "" {
			continue
		}

		// Only the text before the first placeholder and after the last one is compared.
		before, _, _ := strings.Cut(strings.TrimLeft(line, "\t"), d.marks.prefix)
		afterPrefix := line[strings.LastIndex(line, d.marks.prefix)+len(d.marks.prefix):]
		_, after, _ := strings.Cut(afterPrefix, "x") // a placeholder ends with its number and "x"
		if strings.HasPrefix(word, before) && strings.HasSuffix(word, after) {
			return true
		}
	}
	return false
}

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
		call, ok := n.(*syntax.CallExpr)
		if !ok || len(call.Args) == 0 {
			return true
		}

		all := wordTexts(call.Args)
		words := withoutLaunchers(all)
		if len(words) == 0 {
			words = []string{"sh"} // a launcher with no command, such as "sudo -s", may start a shell
		}

		name := program(words[0])
		isFilter := name == "sed" || strings.HasSuffix(name, "awk")
		isInterpreter := slices.Contains(interpreters, name) || name == "."
		getsInputAsArguments := isInterpreter && slices.Contains(all, "xargs")
		readsProgram := isInterpreter && !isFilter && !hasProgram(words[1:])
		if getsInputAsArguments || readsProgram || slices.Contains(evaluators, name) {
			where = "in the input of " + name + runAsCode
		}
		return true
	})
	return where
}

var (
	// powerShellInterpreter matches constructs that evaluate a string as code.
	powerShellInterpreter = regexp.MustCompile(`(?im)\b(iex|Invoke-Expression|Add-Type|ExpandString|InvokeScript|NewScriptBlock)\b|scriptblock\]::Create|` +
		`(?:^|[;|&({=])\s*(?:powershell|pwsh|cmd|sh|bash|ssh|wsl)(?:\.exe)?\s`)

	// powerShellEvaluator also matches constructs that run a program named by a string, such as
	// the call operators.
	powerShellEvaluator = lazyregexp.New(powerShellInterpreter.String() + `|\bStart-Process\b|(?:^|[;|&({=])\s*[&.]\s*["($]`)

	// powerShellArgument matches the start of a line up to an argument of its command.
	powerShellArgument = lazyregexp.New(`^\s*(\$\w+\s*=\s*)?[A-Za-z]+-[A-Za-z]+\s[^;|&(){}=]*$`)
)

func usedInPowerShell(evaluator string) string {
	return "in a PowerShell script that uses " + strings.TrimLeft(strings.TrimSpace(evaluator), ";|({= \t\n")
}

// checkPowerShell checks how a PowerShell script uses untrusted values. fleet has no
// PowerShell parser, so it conservatively rejects a script that has such a value and evaluates
// text anywhere.
func (d *scriptData) checkPowerShell(script string) error {
	what := d.firstReference(script)
	for _, v := range d.variables {
		if what == "" && strings.Contains(strings.ToUpper(script), "ENV:"+strings.ToUpper(v)) {
			what = "$env:" + v
		}
	}
	if found := powerShellEvaluator.FindString(script); what != "" && found != "" {
		return errUntrustedValue(what, usedInPowerShell(found))
	}

	for line := range strings.SplitSeq(script, "\n") {
		if !strings.Contains(line, d.marks.prefix) {
			continue
		}
		for _, i := range d.untrusted {
			before, _, found := strings.Cut(line, d.marks.mark(i))
			if !found {
				continue
			}

			// A double-quoted string is data, except inside a subexpression: "$(...)".
			inString := d.marks.syntax[i] == quotedSyntax && !strings.Contains(before, "$(")
			if inString {
				continue
			}

			// & and . are the call operators, which run the word that follows them.
			start := strings.TrimSpace(before)
			startsCommand := start == "" || strings.HasSuffix(start, "&") || strings.HasSuffix(start, ".")
			pastedOutsideArgument := d.pasted && !powerShellArgument.MatchString(before)
			if startsCommand || pastedOutsideArgument {
				return errUntrustedValue(d.firstReference(d.marks.mark(i)), asCommand)
			}
		}
	}
	return nil
}
