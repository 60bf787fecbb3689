package datafile

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/goccy/go-yaml/ast"
	"github.com/goccy/go-yaml/parser"

	"fleet/node/lib/savedtext"
)

// Release 0.2.0 read stored documents with the library's parser. Whatever that parser
// reads, Frozen must read the same.

// released returns the tree that the release built, before aliases are expanded. It is
// empty if the release rejected the text.
func released(text string) (tree string) {
	defer func() { _ = recover() }()
	file, err := parser.ParseBytes([]byte(text), 0)
	if err != nil {
		return ""
	}
	var trees []string
	for _, doc := range file.Docs {
		if doc.Body != nil {
			trees = append(trees, showAST(doc.Body, 0, map[string]bool{}))
		}
	}
	if len(trees) != 1 {
		return ""
	}
	return trees[0]
}

func showAST(n ast.Node, depth int, anchors map[string]bool) string {
	if depth > MaxDepth {
		panic("rejected")
	}
	var parts []string
	switch n := n.(type) {
	case *ast.NullNode:
		return "null"
	case *ast.BoolNode, *ast.IntegerNode, *ast.FloatNode:
		return n.GetToken().Value
	case *ast.StringNode:
		return fmt.Sprintf("%q", n.Value)
	case *ast.LiteralNode:
		return fmt.Sprintf("%q", n.Value.Value)
	case *ast.AnchorNode:
		value := showAST(n.Value, depth, anchors)
		anchors[n.Name.GetToken().Value] = true
		return "&" + anchorName(n.Name) + " " + value
	case *ast.AliasNode:
		if anchors[anchorName(n.Value)] {
			return "*" + anchorName(n.Value)
		}
	case *ast.SequenceNode:
		for _, item := range n.Values {
			parts = append(parts, showAST(item, depth+1, anchors))
		}
		return "[" + strings.Join(parts, " ") + "]"
	case *ast.MappingNode:
		for _, p := range n.Values {
			if p.Key.Type() != ast.StringType && p.Key.Type() != ast.MergeKeyType {
				panic("rejected")
			}
			parts = append(parts, p.Key.GetToken().Value+"="+showAST(p.Value, depth+1, anchors))
		}
		return "{" + strings.Join(parts, " ") + "}"
	}
	panic("rejected")
}

// anchorName returns an anchor's name. It panics, to exclude the input from the comparison, if
// the name is itself a tag, anchor, alias or block. Only the library's parser accepts such
// names.
func anchorName(n ast.Node) string {
	switch n.(type) {
	case *ast.TagNode, *ast.AnchorNode, *ast.AliasNode, *ast.LiteralNode:
		panic("rejected")
	}
	return n.GetToken().Value
}

func sameAsReleased(t *testing.T, text string) (accepted bool) {
	want := released(text)
	if want == "" {
		return false
	}
	n, err := parseYAML([]byte(text), Options{Frozen: true, MaxValues: MaxValues})
	if err != nil {
		t.Errorf("%q: %v, want %s", text, err, want)
	} else if got := show(n); got != want {
		t.Errorf("%q:\ngot  %s\nwant %s", text, got, want)
	}
	return true
}

var fragments = []string{
	"a: ", "b: ", "c:", "d:\n", "e: 1\n", "'f': ", "\"g\":", "- ", "- ", "-\n", "\n", "\n", "\n ", "\n  ", "\n  ", "\n    ", " ", "\t", "x", "y z", "1", "1.5", "~", "true",
	"[", "]", "{", "}", ", ", ",", "[]", "{}", "&a ", "&a\n", "*a", "*a ", "<<: ", "|\n  t\n", ">-\n  u\n  v\n", "|\n", " # c\n", "'q\n r'", `"s\n"`, "---\n", "...\n", "? ", ":", "\u00a0",
}

func TestFrozenMatchesRelease(t *testing.T) {
	random, accepted := rand.New(rand.NewPCG(1, 2)), 0
	for range 30_000 {
		text := ""
		for range 1 + random.IntN(12) {
			text += fragments[random.IntN(len(fragments))]
		}
		if sameAsReleased(t, text+"\n") {
			accepted++
		}
		if t.Failed() {
			return
		}
	}
	if accepted < 3000 {
		t.Errorf("only %d samples were valid", accepted)
	}
}

func FuzzParse(f *testing.F) {
	for _, seed := range []string{strings.Join(fragments, ""), laughs(2), "a:\n  - b: |\n      c\n    d: [e, {f: g}]\n", `{"a": [1, "b", null]}`} {
		f.Add([]byte(seed))
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		if n, err := Parse(b, Options{MaxSize: testSize}); (n == nil) == (err == nil) {
			t.Errorf("got %v and %v", n, err)
		}
		if text, err := savedtext.Decode(b); err == nil && len(text) < 4096 {
			sameAsReleased(t, string(text)+"\n")
		}
	})
}
