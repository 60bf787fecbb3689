package hosttemplate

import (
	"slices"
	"strings"
	"text/template"
	"text/template/parse"
)

// AnySuffix ends the result of ParameterReads for a name that the template computes. No parameter
// name contains it, so a path covers such a result only if it covers every possible name.
const AnySuffix = "*"

// ParameterReads returns the sorted names that a template can pass to the function param, without
// their selectors. For a computed name, it returns the fixed start, followed by AnySuffix.
//
// A template that does not parse reads nothing, because no host runs it.
func ParameterReads(text string) []string {
	t, err := template.New("").Funcs(new(values).functions()).Parse(text)
	if err != nil {
		return nil
	}

	// A host runs a definition instead of the main text if it has the name of the file.
	var names []string
	for _, defined := range t.Templates() {
		eachPipeline(defined.Root, func(pipe *parse.PipeNode) {
			names = append(names, readsOf(pipe)...)
		})
	}

	slices.Sort(names)
	return slices.Compact(names)
}

// readsOf returns the names that the commands of one pipeline read.
func readsOf(pipe *parse.PipeNode) (names []string) {
	for i, command := range pipe.Cmds {
		if !calls(command, "param") {
			continue
		}

		// The argument is written after the function, or comes from the previous command.
		var name knownText
		if len(command.Args) > 1 {
			name = knownTextOf(command.Args[1])
		} else if i > 0 {
			name = knownTextOf(pipe.Cmds[i-1])
		}
		names = append(names, name.pattern())
	}
	return names
}

// eachPipeline visits every pipeline below a node, including those in parentheses.
func eachPipeline(node parse.Node, visit func(*parse.PipeNode)) {
	switch n := node.(type) {
	case *parse.ListNode:
		if n == nil {
			return // an absent else
		}
		for _, inner := range n.Nodes {
			eachPipeline(inner, visit)
		}
	case *parse.IfNode:
		eachPipeline(&n.BranchNode, visit)
	case *parse.RangeNode:
		eachPipeline(&n.BranchNode, visit)
	case *parse.WithNode:
		eachPipeline(&n.BranchNode, visit)
	case *parse.BranchNode:
		eachPipeline(n.Pipe, visit)
		eachPipeline(n.List, visit)
		eachPipeline(n.ElseList, visit)
	case *parse.ActionNode:
		eachPipeline(n.Pipe, visit)
	case *parse.ChainNode:
		eachPipeline(n.Node, visit)
	case *parse.PipeNode:
		visit(n)
		for _, command := range n.Cmds {
			for _, argument := range command.Args {
				eachPipeline(argument, visit)
			}
		}
	}
}

func calls(command *parse.CommandNode, function string) bool {
	first, ok := command.Args[0].(*parse.IdentifierNode)
	return ok && first.Ident == function
}

// knownText is what is certain about a text before the template runs.
type knownText struct {
	start    string
	complete bool
}

// knownTextOf understands constants, and print and printf with a constant first argument.
func knownTextOf(node parse.Node) knownText {
	switch n := node.(type) {
	case *parse.StringNode:
		return knownText{start: n.Text, complete: true}
	case *parse.PipeNode:
		return knownTextOf(n.Cmds[len(n.Cmds)-1])
	case *parse.CommandNode:
		switch {
		case len(n.Args) == 1:
			return knownTextOf(n.Args[0])
		case calls(n, "print"):
			return knownText{start: knownTextOf(n.Args[1]).start}
		case calls(n, "printf"):
			beforeVerb, _, _ := strings.Cut(knownTextOf(n.Args[1]).start, "%")
			return knownText{start: beforeVerb}
		}
	}
	return knownText{}
}

// pattern returns the text as a result of ParameterReads.
func (k knownText) pattern() string {
	name, _, hasSelector := strings.Cut(k.start, ":")
	if k.complete || hasSelector {
		return name
	}
	return name + AnySuffix
}
