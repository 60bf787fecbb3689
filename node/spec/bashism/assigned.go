package bashism

// bash sets some variables by itself, such as HOSTNAME, and dash does not. A script that reads one
// therefore needs bash, unless it has assigned the variable first:
//
//	HOSTNAME=$(hostname); echo $HOSTNAME        works in both shells
//	[ -f x ] && HOSTNAME=a; echo $HOSTNAME      needs bash, because the assignment may not run
//
// This file follows the control flow, and works out which of these variables are certainly
// assigned at each node of the syntax tree.

import (
	"slices"
	"strconv"

	"mvdan.cc/sh/v3/syntax"
)

// names is an immutable set of variables that bash sets.
type names []string

// maxNames keeps the search linear. Further variables count as unassigned.
const maxNames = 32

func (n names) with(name string) names {
	assignable := bashVariable.MatchString(name) && name != "_" // every command sets $_ again
	if !assignable || slices.Contains(n, name) || len(n) == maxNames {
		return n
	}
	return append(slices.Clip(n), name)
}

func (n names) intersect(other names) names {
	return slices.DeleteFunc(slices.Clone(n), func(name string) bool { return !slices.Contains(other, name) })
}

// assignments holds the variables that are certainly assigned when the shell reaches each node.
type assignments map[syntax.Node]names

func (a assignments) followAll(statements []*syntax.Stmt, assigned names) names {
	for _, statement := range statements {
		assigned, _ = a.follow(statement, assigned)
	}
	return assigned
}

// follow records a node and those below it. It returns the variables that are assigned afterward:
// in any case, and if the node exits with status 0. Assignments in a subshell, or in a body that
// may not run, do not count afterward, so those results are discarded.
func (a assignments) follow(node syntax.Node, before names) (always, onSuccess names) {
	a[node] = before
	after := before

	switch n := node.(type) {
	case *syntax.Stmt:
		return a.followStatement(n, before)
	case *syntax.BinaryCmd:
		return a.followBinary(n, before)
	case *syntax.Block:
		after = a.followAll(n.Stmts, before)
	case *syntax.Subshell:
		a.followAll(n.Stmts, before)
	case *syntax.CmdSubst:
		a.followAll(n.Stmts, before)
	case *syntax.IfClause:
		after = a.followIf(n, before)
	case *syntax.CaseItem:
		for _, pattern := range n.Patterns {
			a.follow(pattern, before)
		}
		a.followAll(n.Stmts, before)

	case *syntax.WhileClause:
		after = a.followAll(n.Cond, before)
		a.followAll(n.Do, after)
	case *syntax.ForClause:
		inLoop, _ := a.follow(n.Loop, before)
		a.followAll(n.Do, inLoop)

	default:
		// Visit only the direct children, because follow descends by itself.
		syntax.Walk(node, func(child syntax.Node) bool {
			if child != node && child != nil {
				a.follow(child, before)
			}
			return child == node
		})
		for _, name := range assignedBy(node) {
			after = after.with(name)
		}
	}
	return after, after
}

func (a assignments) followStatement(n *syntax.Stmt, before names) (always, onSuccess names) {
	for _, redirect := range n.Redirs {
		a.follow(redirect, before)
	}
	if n.Cmd == nil {
		return before, before
	}

	always, onSuccess = a.follow(n.Cmd, before)

	// A background command runs in a subshell, and "!" reverses the meaning of success.
	if n.Background || n.Negated {
		return before, before
	}
	return always, onSuccess
}

func (a assignments) followBinary(n *syntax.BinaryCmd, before names) (always, onSuccess names) {
	always, onSuccess = a.follow(n.X, before)
	switch n.Op {
	case syntax.AndStmt: // X && Y succeeds only if both sides have run and succeeded
		_, onSuccess = a.follow(n.Y, onSuccess)
		return always, onSuccess
	case syntax.OrStmt: // X || Y can succeed without running Y, or after X has failed
		a.follow(n.Y, always)
		return always, always
	}

	// Each side of a pipe is a subshell.
	a.follow(n.Y, before)
	return before, before
}

// followIf returns the variables that are assigned whichever branch runs.
func (a assignments) followIf(n *syntax.IfClause, before names) names {
	tested := a.followAll(n.Cond, before)
	taken := a.followAll(n.Then, tested)
	switch {
	case len(n.Cond) == 0: // n is an else branch
		return taken
	case n.Else == nil:
		return tested
	}
	return taken.intersect(a.followIf(n.Else, tested))
}

// assignedBy lists the variables that a simple command or the head of a loop assigns.
func assignedBy(node syntax.Node) (variables []string) {
	var assigns []*syntax.Assign
	switch n := node.(type) {
	case *syntax.WordIter:
		return []string{n.Name.Value}
	case *syntax.DeclClause:
		assigns = n.Args
	case *syntax.CallExpr:
		if len(n.Args) == 0 { // otherwise they apply only to that command
			assigns = n.Assigns
		}
		if commandName(n) == "read" {
			for _, word := range n.Args[1:] {
				variables = append(variables, word.Lit())
			}
		}
	}

	for _, assign := range assigns {
		if assign.Name != nil && !assign.Naked && !reliesOnBash(assign) { // Naked: no "=", as in "export UID"
			variables = append(variables, assign.Name.Value)
		}
	}
	return variables
}

// reliesOnBash recognizes the assignments that do not make a variable the script's own. After
// SECONDS=0 or RANDOM=42, the script expects bash to keep changing the value.
func reliesOnBash(a *syntax.Assign) bool {
	if a.Value == nil {
		return false
	}
	value := textOf(a.Value.Parts)
	_, err := strconv.Atoi(value)
	isNumber := err == nil

	resetsTimer := a.Name.Value == "SECONDS" && value == "0"
	seeds := a.Name.Value == "RANDOM" && (isNumber || value == "$$")
	return resetsTimer || seeds
}
