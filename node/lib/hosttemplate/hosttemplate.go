// Package hosttemplate renders file templates from a host's values, with text/template. A
// missing value is an error unless it is optional, and time, memory and output are bounded.
package hosttemplate

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"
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

	// Groups returns the other hosts that the template lists; see Selectors.
	Groups(ctx context.Context) ([]Group, error)
}

// Check reports the mistakes in a template that can be found without a host.
func Check(name, text string) error {
	_, err := new(values).parse(name, text)
	return err
}

// Render executes a template. name appears in errors.
func Render(ctx context.Context, name, text string, host Host, parameters map[string]any) (string, error) {
	return RenderItem(ctx, name, text, host, parameters, nil)
}

// RenderItem is Render for one item of a step that repeats.
func RenderItem(ctx context.Context, name, text string, host Host, parameters map[string]any, item any) (string, error) {
	ctx, cancel := context.WithTimeoutCause(ctx, maxTime, errLimit)
	defer cancel()

	v := &values{ctx: ctx, host: host, parameters: parameters, item: item}
	t, err := v.parse(name, text)
	if err != nil {
		return "", err
	}

	out := &output{values: v}
	if err := t.Execute(out, v); err != nil {
		// The message of text/template has the name twice.
		repeatedName := fmt.Sprintf("executing %q ", name)
		return "", errors.New(strings.Replace(err.Error(), repeatedName, "", 1))
	}
	return out.text.String(), nil
}

func (v *values) parse(name, text string) (*template.Template, error) {
	t, err := template.New(name).Option("missingkey=error").Funcs(v.functions()).Parse(text)
	if err != nil {
		return nil, v.explainParseError(name, text, err)
	}
	v.usedKeys = keysUsedIn(t.Root)
	return t.Funcs(v.optionalFunctions()), prepare(t.Tree, t.Root, true)
}

// goFunctions are the functions of text/template that values.functions does not replace, except call.
var goFunctions = []string{"and", "eq", "ge", "gt", "le", "len", "lt", "ne", "not", "or", "slice"}

// explainParseError lists the functions if an unknown one is all that is wrong with a template.
func (v *values) explainParseError(name, text string, cause error) error {
	tree := parse.New(name)
	tree.Mode = parse.SkipFuncCheck
	if _, err := tree.Parse(text, "", "", map[string]*parse.Tree{}); err != nil {
		return cause
	}

	known := slices.AppendSeq(slices.Clone(goFunctions), maps.Keys(v.functions()))
	slices.Sort(known)
	return fmt.Errorf("%w; the functions are %s", cause, strings.Join(known, ", "))
}

// prepare checks a node, and inserts a write into each loop, so that the limits also stop a loop
// that prints nothing. It also rewrites optional keys. atTop is set where the dot still refers to the
// host's values.
func prepare(tree *parse.Tree, node parse.Node, atTop bool) error {
	switch n := node.(type) {
	case *parse.ListNode:
		// An empty text still calls output.Write, which enforces the limits.
		n.Nodes = append([]parse.Node{&parse.TextNode{NodeType: parse.NodeText}}, n.Nodes...)
		return prepareAll(tree, n.Nodes, atTop)
	case *parse.IfNode:
		return prepareBranch(tree, &n.BranchNode, atTop)
	case *parse.RangeNode:
		return prepareBranch(tree, &n.BranchNode, atTop)
	case *parse.WithNode:
		return prepareBranch(tree, &n.BranchNode, atTop)
	case *parse.ActionNode:
		return prepare(tree, n.Pipe, atTop)
	case *parse.PipeNode:
		for i, command := range n.Cmds {
			if err := checkSelector(tree, command); err != nil {
				return err
			}
			if err := prepareAll(tree, command.Args, atTop); err != nil {
				return err
			}
			allowMissingInDefault(n, i)
		}
	case *parse.FieldNode:
		if _, known := reflect.TypeFor[*values]().MethodByName(n.Ident[0]); atTop && !known {
			return errorAt(tree, n, "unknown value .%s; use .Name, .Labels, .Address, .Addresses, .Facts, .Parameters or .Item", n.Ident[0])
		}
	case *parse.TemplateNode:
		return errorAt(tree, n, "the actions template and block are not supported")
	}
	return nil
}

func prepareAll(tree *parse.Tree, nodes []parse.Node, atTop bool) error {
	for _, node := range nodes {
		if err := prepare(tree, node, atTop); err != nil {
			return err
		}
	}
	return nil
}

func prepareBranch(tree *parse.Tree, branch *parse.BranchNode, atTop bool) error {
	if err := prepare(tree, branch.Pipe, atTop); err != nil {
		return err
	}
	if branch.NodeType != parse.NodeRange { // a misspelled list must not look like an empty one
		allowMissing(branch.Pipe)
	}

	// The actions range and with change the dot in their body, but not after their else.
	keepsDot := branch.NodeType == parse.NodeIf
	if err := prepare(tree, branch.List, atTop && keepsDot); err != nil {
		return err
	}
	if branch.ElseList == nil {
		return nil
	}
	return prepare(tree, branch.ElseList, atTop)
}

func errorAt(tree *parse.Tree, node parse.Node, format string, args ...any) error {
	at, _ := tree.ErrorContext(node)
	return fmt.Errorf("template: %s: %s", at, fmt.Sprintf(format, args...))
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
