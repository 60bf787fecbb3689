package hosttemplate

import (
	"text/template"
	"text/template/parse"
)

// Mentions are the names and constants in the actions of a template.
type Mentions struct {
	Parameters []string // each NAME of .Parameters.NAME or index .Parameters "NAME"
	Strings    []string
}

// MentionsOf returns what a template mentions, or nothing if it does not parse.
func MentionsOf(text string) (m Mentions) {
	t, err := template.New("").Funcs(new(values).functions()).Parse(text)
	if err != nil {
		return m
	}

	eachPipeline(t.Root, func(pipe *parse.PipeNode) {
		for _, command := range pipe.Cmds {
			m.add(command)
		}
	})
	return m
}

func (m *Mentions) add(command *parse.CommandNode) {
	for _, argument := range command.Args {
		if text, ok := argument.(*parse.StringNode); ok {
			m.Strings = append(m.Strings, text.Text)
		}
		if fields := fieldsOf(argument); len(fields) > 1 && fields[0] == "Parameters" {
			m.Parameters = append(m.Parameters, fields[1])
		}
	}

	if !calls(command, "index") || len(command.Args) < 3 {
		return
	}
	fields := fieldsOf(command.Args[1])
	indexesParameters := len(fields) == 1 && fields[0] == "Parameters"
	if key := knownTextOf(command.Args[2]); indexesParameters && key.complete {
		m.Parameters = append(m.Parameters, key.start)
	}
}

// fieldsOf returns the names in .A.B or $.A.B, and nil for any other node.
func fieldsOf(node parse.Node) []string {
	switch n := node.(type) {
	case *parse.FieldNode:
		return n.Ident
	case *parse.VariableNode:
		if n.Ident[0] == "$" {
			return n.Ident[1:]
		}
	}
	return nil
}
