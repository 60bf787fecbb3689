package document

// This file extends the check in script_data.go to values that reach a variable indirectly:
//
//	f() { eval "$1"; }; f "{{ Value }}"
//	read <<< "{{ Value }}"; eval "$REPLY"
//	printf -v name %s "{{ Value }}"; eval "$name"
//
// Safe scripts that earlier releases accepted must keep working, such as retry curl "{{ Value }}",
// where retry runs "$@". So an argument is followed only at the position where the call has it.

import (
	"slices"
	"strconv"
	"strings"

	"mvdan.cc/sh/v3/syntax"

	"fleet/node/lib/lazyregexp"
)

// Tracking selects how far the check of a script follows untrusted values. All voters must
// reject the same scripts, so it depends on the feature level.
type Tracking int

const (
	// TrackDirect follows assignments, for loops, set, and read with a name, as release 0.4.0 does.
	TrackDirect Tracking = iota

	// TrackIndirect also follows function arguments, printf -v, ${name:=value} and the variables
	// that the shell sets by default, such as REPLY.
	TrackIndirect
)

// readValueOption matches the options of read whose value is the next word and is not a variable.
var readValueOption = lazyregexp.New(`^-[ers]*[dinNptu]$`)

// An argument is a positional parameter of a function, such as "1" or "@".
type argument struct{ function, name string }

// followedFunctions returns the functions of a script whose arguments keep their positions.
func followedFunctions(file *syntax.File) map[string]bool {
	names := map[string]bool{}
	syntax.Walk(file, func(n syntax.Node) bool {
		function, isFunction := n.(*syntax.FuncDecl)
		if isFunction {
			names[functionName(function)] = !callsShift(function)
		}
		return !isFunction // searching nested functions again would take quadratic time
	})
	return names
}

func callsShift(function *syntax.FuncDecl) (found bool) {
	syntax.Walk(function, func(n syntax.Node) bool {
		if call, ok := n.(*syntax.CallExpr); ok && len(call.Args) > 0 && call.Args[0].Lit() == "shift" {
			found = true
		}
		return !found
	})
	return found
}

func functionName(function *syntax.FuncDecl) string {
	if function.Name == nil {
		return ""
	}
	return function.Name.Value
}

// isUntrusted reports whether a variable can hold an untrusted value at the node that walk is visiting.
func (d *scriptData) isUntrusted(name string) bool {
	if slices.Contains(d.variables, name) {
		return true
	}
	if len(d.enclosing) == 0 {
		return false
	}

	function := d.enclosing[len(d.enclosing)-1]
	return d.arguments[argument{function, name}]
}

// taintArgument marks a function's argument as untrusted. Positions count from 1.
func (d *scriptData) taintArgument(function string, position int) {
	d.arguments[argument{function, strconv.Itoa(position)}] = true

	// In a wrapper that runs "$@", only the first argument selects the program.
	if position == 1 {
		d.arguments[argument{function, "@"}] = true
		d.arguments[argument{function, "*"}] = true
	}
}

// taintIndirect records the function or variable to which n passes child, which holds an
// untrusted value. what names the value in errors.
func (d *scriptData) taintIndirect(what string, n, child syntax.Node) error {
	var name string
	switch n := n.(type) {
	case *syntax.CallExpr:
		word, isArgument := child.(*syntax.Word)
		if !isArgument {
			return nil
		}
		words := wordTexts(n.Args)
		if d.functions[words[0]] {
			d.taintArgument(words[0], slices.Index(n.Args, word))
		}
		name = printfVariable(withoutLaunchers(words))

	case *syntax.ParamExp:
		if n.Param == nil || n.Exp == nil || n.Exp.Word != child {
			return nil
		}
		if n.Exp.Op == syntax.AssignUnset || n.Exp.Op == syntax.AssignUnsetOrNull {
			name = n.Param.Value
		}
	}

	if codeVariable.MatchString(name) {
		return errUntrustedValue(what, "in "+name+", which decides what runs")
	}
	if syntax.ValidName(name) {
		d.taintVariable(&syntax.Lit{Value: name})
	}
	return nil
}

// printfVariable returns the variable that the command "printf -v NAME" sets, or "" for other commands.
func printfVariable(words []string) string {
	if len(words) < 3 || words[0] != "printf" {
		return ""
	}
	name, ok := strings.CutPrefix(words[1], "-v")
	if !ok {
		return ""
	}

	if name == "" {
		name = words[2]
	}
	name, _, _ = strings.Cut(name, "[") // an element stands for its array
	return name
}

// assignFromArguments handles the constructs that read the positional parameters without naming
// them: getopts, and a for loop without a list.
func (d *scriptData) assignFromArguments(n syntax.Node) {
	switch n := n.(type) {
	case *syntax.WordIter:
		if !n.InPos.IsValid() && len(d.variables) <= maxScriptValues && d.isUntrusted("@") {
			d.taintVariable(n.Name)
		}
	case *syntax.CallExpr:
		if len(n.Args) > 0 && n.Args[0].Lit() == "getopts" && d.isUntrusted("@") {
			d.taintVariable(&syntax.Lit{Value: "OPTARG"})
		}
	}
}

// assignDefaultOfReader marks as untrusted the variable that one of readers sets if it is given no name.
func (d *scriptData) assignDefaultOfReader(words []string) {
	if words[0] != "read" {
		d.taintVariable(&syntax.Lit{Value: "MAPFILE"}) // scripts have no other use for this name
		return
	}

	for i := 1; i < len(words); i++ {
		if syntax.ValidName(words[i]) && !readValueOption.MatchString(words[i-1]) {
			return
		}
	}
	d.taintVariable(&syntax.Lit{Value: "REPLY"})
}
