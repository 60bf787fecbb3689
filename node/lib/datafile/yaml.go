package datafile

// This file is a recursive-descent parser for YAML. Its input is a list of symbols: the keys,
// scalars and punctuation marks that symbols.go makes of the tokens of the go-yaml library.
//
// YAML has two styles. In block style, the entries of a map or list start in the same column, and a
// smaller column ends it. Flow style uses brackets and commas, as in [a, {b: c}].
// They are parsed in yaml_block.go and yaml_flow.go.
//
// An anchor (&name) labels a value, and an alias (*name) repeats it. Both become a node whose only
// item is that value; resolve replaces them later.
//
// After an error, the tree is discarded, so it does not matter that a node can be incomplete.

import (
	"bytes"
	"iter"
	"slices"
)

// yamlParser builds the tree of one document. It accepts what the library's parser
// accepts, which is more than YAML allows, because stored documents may rely on that.
type yamlParser struct {
	budget           // each node must be counted with take, which limits their number and depth
	rest    []symbol // not consumed yet
	flow    bool     // inside brackets
	anchors map[string]*Node
}

func parseYAML(text []byte, o Options) (*Node, error) {
	if !o.Frozen { // stored content must parse as it did in earlier releases
		if err := checkTabs(text); err != nil {
			return nil, err
		}
	}

	z := symbolizer{Options: o}
	if err := scan(text, z.add); err != nil {
		return nil, err
	}
	// A final | or > is an empty text block, but a final & or * lacks its name.
	if z.pending && !z.symbols[len(z.symbols)-1].is(isBlock) {
		return nil, positionOf(z.previous).Errorf("YAML: %s is not followed by a name", z.previous.Value)
	}

	p := yamlParser{budget: budget{max: o.MaxValues}, anchors: map[string]*Node{}}
	var documents []*Node
	for symbols := range splitDocuments(z.symbols) {
		p.rest = symbols
		root, err := p.parseValue(0)
		if err != nil {
			return nil, err
		}
		if len(p.rest) > 0 {
			return nil, p.errUnexpected()
		}
		documents = append(documents, root)
	}
	return join(documents, o)
}

// splitDocuments yields the symbols between document markers, and skips empty documents.
func splitDocuments(rest []symbol) iter.Seq[[]symbol] {
	isMarker := func(s symbol) bool { return s.mark == documentStart || s.mark == documentEnd }
	return func(yield func([]symbol) bool) {
		for len(rest) > 0 {
			end := slices.IndexFunc(rest, isMarker)
			if end < 0 {
				yield(rest)
				return
			}
			if end > 0 && !yield(rest[:end]) {
				return
			}
			rest = rest[end+1:]
		}
	}
}

// checkTabs rejects indentation with tabs, which the scanner would misread.
func checkTabs(text []byte) error {
	if bracketed(text) {
		return nil
	}
	at := Position{1, 1}
	for line := range bytes.Lines(text) {
		if content := bytes.TrimSpace(line); line[0] == '\t' && len(content) > 0 && content[0] != '#' {
			return at.Errorf("line %d begins with a tab: indent it with spaces", at.Line)
		}
		at.Line++
	}
	return nil
}

// join returns a file's only document or, with o.Repeats, one map with the pairs of all of them.
func join(documents []*Node, o Options) (*Node, error) {
	if len(documents) == 0 {
		return &Node{}, nil
	}
	root := documents[0]
	for _, next := range documents[1:] {
		if !o.Repeats || root.Kind != Map || next.Kind != Map {
			return nil, next.Errorf("YAML: the file has %d documents: put each in its own file", len(documents))
		}
		root.Pairs = append(root.Pairs, next.Pairs...)
	}
	return root, nil
}

// peek returns the symbol i places ahead. Past the end, its column is 0.
func (p *yamlParser) peek(i int) symbol {
	if i >= len(p.rest) {
		return symbol{mark: endOfInput}
	}
	return p.rest[i]
}

func (p *yamlParser) next() symbol {
	s := p.rest[0]
	p.rest = p.rest[1:]
	return s
}

func (p *yamlParser) errUnexpected() error {
	s := p.peek(0)
	what := "value"
	switch {
	case s.mark != 0:
		what = `"` + string(s.mark) + `"`
	case s.is(isKey):
		what = "key"
	}
	return s.Errorf("YAML: unexpected %s: check the indentation and quotes", what)
}

// parseValue parses the next value. There must be a symbol left.
func (p *yamlParser) parseValue(depth int) (*Node, error) {
	s := p.peek(0)
	if err := p.take(s.Position, depth); err != nil {
		return nil, err
	}

	n := &Node{Position: s.Position, Kind: s.kind}
	switch {
	case s.is(isKey):
		return n, p.parseBlockMap(n, depth+1)
	case s.mark == '-':
		return n, p.parseBlockList(n, depth+1)
	case s.mark == '[', s.mark == '{':
		return n, p.parseFlowCollection(n, depth+1)
	case s.mark != 0, s.kind == mergeKey:
		return nil, p.errUnexpected()
	}

	n.Text = p.next().text
	switch s.kind {
	case alias:
		if p.anchors[s.text] == nil {
			return nil, s.Errorf("the anchor %.64q is not defined before this alias", s.text)
		}
		n.Items = []*Node{p.anchors[s.text]}
	case anchor:
		if !canFollowAnchor(s, p.peek(0)) {
			return nil, s.Errorf("YAML: an anchor must be followed by a value; start a map or list on the next line")
		}
		v, err := p.parseValue(depth)
		if err != nil {
			return nil, err
		}
		n.Items = []*Node{v}
		p.anchors[s.text] = v // defined only now, so no value contains itself
	}
	return n, nil
}

// canFollowAnchor reports whether next can start the value of the anchor a. A block map or list
// cannot start on the anchor's line, as in "&a key: 1" or "&a - item".
func canFollowAnchor(a, next symbol) bool {
	if next.mark == endOfInput || next.kind == anchor {
		return false
	}
	startsMap := next.is(isKey) && next.kind != mergeKey
	if startsMap || next.mark == '-' {
		return next.Line != a.Line
	}
	return true
}

// parseKey consumes a key. Inside brackets, it may span lines if its colon is on the last of them.
func (p *yamlParser) parseKey() (symbol, error) {
	key := p.next()
	spansLines := key.is(multiline)
	if p.flow {
		spansLines = key.is(detached)
	}
	if spansLines {
		return key, key.Errorf("YAML: a key must be on one line: check the indentation, and for a missing colon")
	}
	return key, nil
}
