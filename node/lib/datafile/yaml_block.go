package datafile

// This file parses YAML's block style, in which the entries of a map or list start in the same column,
// and a smaller column ends it. The input is a list of symbols: keys, scalars and punctuation marks.
// Each new node is counted with take, which limits their number and depth.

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

// hasScalarOnLine reports whether the next symbols are a scalar on the given line, with or without an anchor.
func (p *yamlParser) hasScalarOnLine(line int32) bool {
	s := p.peek(0)
	if s.kind == anchor && s.Line == line {
		s = p.peek(1)
	}
	return s.Line == line && s.scalar()
}
