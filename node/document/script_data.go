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
	"slices"
	"strings"

	"mvdan.cc/sh/v3/syntax"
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

	return d.followValues(file, script)
}

// followValues checks each use of an untrusted value in file, which is the parsed script.
//
// A pass over the script can find a new untrusted variable after it has already passed that
// variable's uses. The passes are therefore repeated until one finds nothing new. A script that
// reaches a limit before then is rejected.
func (d *scriptData) followValues(file *syntax.File, script string) error {
	d.functions = followedFunctions(file)
	d.arguments = map[argument]bool{}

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
		ancestors := nodes[:i+1] // from the root to the construct that is checked
		d.examined += examinationCost(ancestors)
		if d.examined > maxExamined {
			return fmt.Errorf("the script uses %s too often to be checked: move the code to a file on the host, and pass the value as an argument", what)
		}

		child := nodes[i+1]
		if where := codePlace(ancestors, child); where != "" {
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
