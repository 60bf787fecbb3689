package hosttemplate

// A missing key is an error, so that a misspelled one cannot silently drop a setting. This file makes
// the exception for optional keys: a template may test for a key with if or with, or give it a default.
//
// text/template has one rule for all missing keys, so those places are rewritten after parsing:
//
//	{{ if .tls.cert }}      {{ if and (has . "tls") (has .tls "cert") .tls.cert }}
//	{{ if index . "a-b" }}  {{ if indexOptional . "a-b" }}
//
// Only the maps in parameters and items have optional keys. The names of parameters, labels and facts do not.

import (
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"text/template"
	"text/template/parse"
	"unicode"

	"fleet/node/fleet"
)

// optionalFunctions returns the functions of rewritten nodes. A template cannot name them itself.
func (v *values) optionalFunctions() template.FuncMap {
	return template.FuncMap{"has": v.has, "indexOptional": v.indexOptional}
}

// defaultTo is the function default. Unlike or, it keeps false and 0.
func defaultTo(fallback, value any) any {
	if value == nil || value == "" {
		return fallback
	}
	return value
}

// allowMissingInDefault makes the value optional if command i of a pipeline calls default.
func allowMissingInDefault(pipe *parse.PipeNode, i int) {
	command := pipe.Cmds[i]
	switch {
	case !calls(command, "default"):
	case len(command.Args) == 3: // default "x" .key
		command.Args[2] = allowMissing(command.Args[2])
	case i == 1: // .key | default "x"
		allowMissingInCommand(pipe.Cmds[0])
	}
}

// allowMissing returns a node that yields nothing, instead of an error, for a missing key.
func allowMissing(node parse.Node) parse.Node {
	switch n := node.(type) {
	case *parse.PipeNode:
		if len(n.Cmds) == 1 {
			allowMissingInCommand(n.Cmds[0])
		}
	case *parse.FieldNode:
		return guarded(n, n.Ident, func(keys []string) parse.Node {
			if len(keys) == 0 {
				return &parse.DotNode{NodeType: parse.NodeDot, Pos: n.Pos}
			}
			return &parse.FieldNode{NodeType: parse.NodeField, Pos: n.Pos, Ident: keys}
		})
	case *parse.VariableNode:
		return guarded(n, n.Ident[1:], func(keys []string) parse.Node {
			return &parse.VariableNode{NodeType: parse.NodeVariable, Pos: n.Pos, Ident: n.Ident[:1+len(keys)]}
		})
	}
	return node
}

func allowMissingInCommand(command *parse.CommandNode) {
	switch {
	case calls(command, "index"):
		command.Args[0] = parse.NewIdentifier("indexOptional").SetPos(command.Pos)
	case len(command.Args) == 1, calls(command, "not"), calls(command, "and"), calls(command, "or"):
		for i, argument := range command.Args {
			command.Args[i] = allowMissing(argument)
		}
	}
}

// guarded returns a node that evaluates a chain of keys only if each of them exists. prefix returns
// the node for the start of that chain.
func guarded(chain parse.Node, keys []string, prefix func(keys []string) parse.Node) parse.Node {
	at := chain.Position()
	var operands []parse.Node
	for i, key := range keys {
		name := &parse.StringNode{NodeType: parse.NodeString, Pos: at, Quoted: strconv.Quote(key), Text: key}
		operands = append(operands, callNode(at, "has", prefix(keys[:i]), name))
	}
	return callNode(at, "and", append(operands, chain)...)
}

func callNode(at parse.Pos, function string, arguments ...parse.Node) parse.Node {
	name := parse.NewIdentifier(function).SetPos(at)
	command := &parse.CommandNode{NodeType: parse.NodeCommand, Pos: at, Args: append([]parse.Node{name}, arguments...)}
	return &parse.PipeNode{NodeType: parse.NodePipe, Pos: at, Cmds: []*parse.CommandNode{command}}
}

// lacks reports whether a container can have optional keys, and has no value for this one.
func (v *values) lacks(container any, key string) bool {
	m, isData := container.(map[string]any)
	isParameters := isData && reflect.ValueOf(m).Pointer() == reflect.ValueOf(v.parameters).Pointer()
	return isData && !isParameters && m[key] == nil
}

// has returns nil if an optional key is missing, and otherwise true. It fails if the map has a similar
// key that the template never uses, because then one of the two is probably misspelled.
func (v *values) has(container any, key string) (any, error) {
	if !v.lacks(container, key) {
		return true, nil
	}

	m, _ := container.(map[string]any)
	for _, other := range slices.Sorted(maps.Keys(m)) {
		if !v.usedKeys[other] && isSlip(key, other) {
			return nil, fmt.Errorf("map has no key %q, but has %q; correct the typo, or use index if both are right", key, other)
		}
	}
	return nil, nil //nolint:nilnil // the template gets no value
}

// indexOptional is index, but returns nil if an optional key is missing.
func (v *values) indexOptional(collection any, keys ...any) (_ any, err error) {
	for _, key := range keys {
		if name, isText := key.(string); isText && v.lacks(collection, name) {
			return nil, nil //nolint:nilnil // the template gets no value
		}
		collection, err = index(collection, key)
		if err != nil {
			return nil, err
		}
	}
	return collection, nil
}

// isSlip reports whether two keys differ only in case and punctuation, or by one typing error.
// Short keys such as uid and gid, and numbered ones such as ipv4 and ipv6, are often that close.
func isSlip(a, b string) bool {
	const shortest, longest = 4, 64
	if len(a) > longest || len(b) > longest {
		return false
	}

	plain := strings.NewReplacer("_", "", "-", "")
	a, b = plain.Replace(strings.ToLower(a)), plain.Replace(strings.ToLower(b))
	if a == b {
		return true
	}
	numbered := strings.TrimRightFunc(a, unicode.IsDigit) == strings.TrimRightFunc(b, unicode.IsDigit)
	return !numbered && max(len(a), len(b)) >= shortest && fleet.Slips(a, b) == 1
}

// keysUsedIn returns the names and string constants in the actions below a node.
func keysUsedIn(root parse.Node) map[string]bool {
	used := map[string]bool{}
	eachPipeline(root, func(pipe *parse.PipeNode) {
		for _, command := range pipe.Cmds {
			for _, argument := range command.Args {
				for _, key := range keysOf(argument) {
					used[key] = true
				}
			}
		}
	})
	return used
}

func keysOf(node parse.Node) []string {
	switch n := node.(type) {
	case *parse.FieldNode:
		return n.Ident
	case *parse.VariableNode:
		return n.Ident[1:]
	case *parse.ChainNode:
		return n.Field
	case *parse.StringNode:
		return []string{n.Text}
	}
	return nil
}
