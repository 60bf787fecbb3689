// Package hosttemplate renders file templates from a host's values, with text/template. A
// missing value is an error, and time, memory and output are bounded.
package hosttemplate

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"strings"
	"text/template"
	"text/template/parse"
	"time"
)

const (
	maxOutput = 1 << 20  // bytes
	maxBuilt  = 16 << 20 // bytes that functions return in total
	maxWrites = 1_000_000
	maxTime   = 30 * time.Second
)

var errLimit = errors.New("the template exceeds a limit: 1 MiB of output, a million steps or 30 seconds")

// Host provides the values of a template. Only those that it uses are requested.
type Host interface {
	// Record returns the host's name and labels in the fleet.
	Record(ctx context.Context) (name string, labels map[string]string, err error)

	// Addresses returns the host's IP addresses, starting with the one that the fleet uses.
	Addresses() ([]string, error)

	// Inventory returns the rows of an inventory table.
	Inventory(ctx context.Context, table string) ([]map[string]string, error)

	// Parameter returns a granted parameter, or the placeholder of a secret.
	Parameter(ctx context.Context, name string) (string, error)
}

// Check reports the mistakes in a template that can be found without a host.
func Check(name, text string) error {
	_, err := new(values).parse(name, text)
	return err
}

// Render executes a template. name appears in errors.
func Render(ctx context.Context, name, text string, host Host, parameters map[string]any) (string, error) {
	ctx, cancel := context.WithTimeoutCause(ctx, maxTime, errLimit)
	defer cancel()

	v := &values{ctx: ctx, host: host, parameters: parameters}
	t, err := v.parse(name, text)
	if err != nil {
		return "", err
	}

	out := &output{values: v}
	if err := t.Execute(out, v); err != nil {
		return "", errors.New(strings.Replace(err.Error(), fmt.Sprintf("executing %q ", name), "", 1))
	}
	return out.text.String(), nil
}

func (v *values) parse(name, text string) (*template.Template, error) {
	t, err := template.New(name).Option("missingkey=error").Funcs(v.functions()).Parse(text)
	if err != nil {
		return nil, err
	}
	return t, prepare(t.Tree, t.Root, true)
}

// prepare checks a node, and makes each loop write, so that output can stop it. atTop is set
// where the dot is the values.
func prepare(tree *parse.Tree, node parse.Node, atTop bool) (err error) {
	visit := func(n parse.Node, atTop bool) {
		if err == nil && !reflect.ValueOf(n).IsNil() {
			err = prepare(tree, n, atTop)
		}
	}
	branch := func(b *parse.BranchNode, keepsDot bool) {
		visit(b.Pipe, atTop)
		visit(b.List, atTop && keepsDot)
		visit(b.ElseList, atTop)
	}
	fail := func(format string, args ...any) error {
		at, _ := tree.ErrorContext(node)
		return fmt.Errorf("template: %s: %s", at, fmt.Sprintf(format, args...))
	}

	switch n := node.(type) {
	case *parse.ListNode:
		for _, inner := range n.Nodes {
			visit(inner, atTop)
		}
		// An empty text still calls output.Write, which enforces the limits.
		n.Nodes = append([]parse.Node{&parse.TextNode{NodeType: parse.NodeText}}, n.Nodes...)
	case *parse.IfNode:
		branch(&n.BranchNode, true)
	case *parse.RangeNode:
		branch(&n.BranchNode, false)
	case *parse.WithNode:
		branch(&n.BranchNode, false)
	case *parse.ActionNode:
		visit(n.Pipe, atTop)
	case *parse.PipeNode:
		for _, command := range n.Cmds {
			for _, argument := range command.Args {
				visit(argument, atTop)
			}
		}
	case *parse.FieldNode:
		if _, known := reflect.TypeFor[*values]().MethodByName(n.Ident[0]); atTop && !known {
			return fail("unknown value .%s; use .Name, .Labels, .Address, .Addresses, .Facts or .Parameters", n.Ident[0])
		}
	case *parse.TemplateNode:
		return fail("the actions template and block are not supported")
	}
	return err
}

// output collects the result, and enforces the limits.
type output struct {
	values *values
	text   strings.Builder
	writes int
}

func (o *output) Write(b []byte) (int, error) {
	o.writes++
	if o.writes > maxWrites || o.text.Len()+len(b) > maxOutput {
		return 0, errLimit
	}
	o.text.Write(b)
	return len(b), context.Cause(o.values.ctx)
}
