package datafile

// This file parses YAML's flow style, which uses brackets and commas, as in [a, {b: c}]. The input is
// a list of symbols: keys, scalars and punctuation marks. After an error, the tree is discarded, so it
// does not matter that a node can be incomplete.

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
		if err := p.skipFlowSeparator(n, closing, first); err != nil {
			return err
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

// skipFlowSeparator consumes the comma before the next entry of n. Every entry but the first
// requires one. A map may also have one before its first entry.
func (p *yamlParser) skipFlowSeparator(n *Node, closing byte, first bool) error {
	s := p.peek(0)
	commaAllowed := !first || n.Kind == Map
	if s.mark == ',' && commaAllowed {
		p.next()
		return nil
	}

	atEnd := s.mark == closing || s.mark == endOfInput
	if first || atEnd {
		return nil
	}
	return s.Errorf(`YAML: expected "," or "%c"`, closing)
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
