package document

// This file finds the shell variables that receive an untrusted value, and marks (taints) them, so
// that script_data.go also checks their uses. For example, each of these lines taints name:
//
//	name="{{ Value }}"
//	echo "{{ Value }}" | read name

import (
	"slices"

	"mvdan.cc/sh/v3/syntax"
)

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
