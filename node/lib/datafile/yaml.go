package datafile

// This file is a recursive-descent parser for YAML. Its input is a list of symbols: the keys,
// scalars and punctuation marks that symbols.go makes of the tokens of the go-yaml library.
//
// YAML has two styles. In block style, the entries of a map or list start in the same column, and a
// smaller column ends it. Flow style uses brackets and commas, as in [a, {b: c}].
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

// hasScalarOnLine reports whether the next symbols are a scalar on the given line, with or without an anchor.
func (p *yamlParser) hasScalarOnLine(line int32) bool {
	s := p.peek(0)
	if s.kind == anchor && s.Line == line {
		s = p.peek(1)
	}
	return s.Line == line && s.scalar()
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

// endsEntry reports whether s is outside the entry that starts with owner, a key or a dash.
// In owner's own column, a sibling ends the entry, but a list can still be the value of a key:
//
//	ports:
//	- 80
func endsEntry(owner, s symbol) bool {
	if s.Column != owner.Column {
		return s.Column < owner.Column
	}
	if owner.mark == '-' {
		return s.mark == '-'
	}
	return s.is(isKey) || s.mark == '{' || s.mark == '}'
}

// parseBlockValue parses the value that follows owner, which is a key or a dash. It returns Null if
// the entry ends without a value.
func (p *yamlParser) parseBlockValue(owner symbol, depth int) (*Node, error) {
	s := p.peek(0)
	if s.mark == endOfInput || endsEntry(owner, s) {
		return &Node{Position: owner.Position, Kind: Null}, p.take(owner.Position, depth)
	}

	// If the whole entry is "key: &name", the anchor labels a null.
	hasAnchor := s.kind == anchor && s.Line == owner.Line
	if hasAnchor && !p.hasScalarOnLine(s.Line) && endsEntry(owner, p.peek(1)) {
		p.next()
		null := &Node{Position: s.Position, Kind: Null}
		p.anchors[s.text] = null
		anchored := &Node{Position: s.Position, Kind: anchor, Text: s.text, Items: []*Node{null}}
		return anchored, p.take(s.Position, depth)
	}
	return p.parseValue(depth)
}

func (p *yamlParser) parseBlockList(n *Node, depth int) error {
	n.Kind = List
	for s := p.peek(0); s.mark == '-' && s.Column == n.Column; s = p.peek(0) {
		item, err := p.parseBlockValue(p.next(), depth)
		if err != nil {
			return err
		}
		n.Items = append(n.Items, item)
	}
	return nil
}

func (p *yamlParser) parseBlockMap(n *Node, depth int) error {
	n.Kind = Map
	for {
		s := p.peek(0)
		closesList := p.flow && s.mark == ']' // a map without braces can be an item, as in [a: 1]
		if s.mark == endOfInput || s.Column != n.Column || closesList {
			return nil
		}

		if !s.is(isKey) {
			return s.Errorf(`YAML: expected "key: value"`)
		}
		key, err := p.parseKey()
		if err != nil {
			return err
		}
		value, err := p.parseMapValue(key, depth)
		if err != nil {
			return err
		}
		n.Pairs = append(n.Pairs, Pair{key.Position, key.text, key.kind, value})
	}
}

// parseMapValue parses the value that follows a key of a block map.
func (p *yamlParser) parseMapValue(key symbol, depth int) (*Node, error) {
	if p.hasScalarOnLine(key.Line) {
		value, err := p.parseValue(depth)
		if err != nil {
			return nil, err
		}

		// The scalar is the whole value, so nothing else may be indented below the key.
		after := p.peek(0)
		endsFlowItem := p.flow && (after.mark == ',' || after.mark == ']')
		if after.Column > key.Column && !endsFlowItem {
			return nil, p.errUnexpected()
		}
		return value, nil
	}

	next := p.peek(0)
	startsMap := next.is(isKey) && next.Column != key.Column
	startsList := next.mark == '-'
	if next.Line == key.Line && (startsMap || startsList) {
		return nil, next.Errorf(`YAML: a map or list cannot start on the line of its key; put a value that contains ": " in quotes`)
	}
	return p.parseBlockValue(key, depth)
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

// parseFlowCollection parses [a, b] or {a: b}.
func (p *yamlParser) parseFlowCollection(n *Node, depth int) error {
	// Brackets nest, so only the outermost closing one ends the flow style.
	outer := p.flow
	p.flow = true
	defer func() { p.flow = outer }()

	n.Kind = List
	closing := byte(']')
	if p.next().mark == '{' {
		n.Kind = Map
		closing = '}'
	}

	for first := true; ; first = false {
		// Entries are separated by commas. A map may also have one before its first entry.
		commaAllowed := !first || n.Kind == Map
		s := p.peek(0)
		atEnd := s.mark == closing || s.mark == endOfInput
		switch {
		case s.mark == ',' && commaAllowed:
			p.next()
		case !first && !atEnd:
			return s.Errorf(`YAML: expected "," or "%c"`, closing)
		}

		switch p.peek(0).mark {
		case closing:
			p.next()
			return nil
		case endOfInput:
			return n.Errorf(`YAML: the closing "%c" is missing`, closing)
		}
		if err := p.parseFlowEntry(n, depth); err != nil {
			return err
		}
	}
}

// parseFlowEntry adds the next item or pair to n.
func (p *yamlParser) parseFlowEntry(n *Node, depth int) error {
	if n.Kind == List {
		item, err := p.parseValue(depth)
		n.Items = append(n.Items, item)
		return err
	}

	s, after := p.peek(0), p.peek(1)
	valueOmitted := after.mark == ',' || after.mark == '}' || after.mark == endOfInput
	bareKey := valueOmitted && s.scalar() && s.kind != alias && !s.is(isBlock) // as in {a, b}
	if !s.is(isKey) && !bareKey {
		return s.Errorf(`YAML: expected "key: value" inside { }; put a value that starts with { in quotes`)
	}
	key, err := p.parseKey()
	if err != nil {
		return err
	}

	value := &Node{Position: key.Position, Kind: Null}
	if valueOmitted {
		err = p.take(key.Position, depth)
	} else {
		value, err = p.parseValue(depth)
	}
	n.Pairs = append(n.Pairs, Pair{key.Position, key.text, key.kind, value})
	return err
}
