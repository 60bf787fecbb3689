package datafile

import "slices"

// resolver expands aliases and merge keys, and rejects repeated keys. For example:
//
//	base: &b {x: 1, y: 2}
//	next: {<<: *b, y: 3}    # becomes {y: 3, x: 1}
//
// It rewrites the tree in place, except below an anchor: every alias expands the anchor's original
// nodes again, so those are copied. Nested aliases can grow exponentially, so every value that the
// resolver visits counts toward the limits.
type resolver struct {
	budget
	Options
	bytes   int              // remaining budget for expanded text
	aliased int              // values reached through aliases
	keep    int              // number of enclosing anchors; if positive, copy nodes before changing them
	via     *Node            // the outermost alias being expanded
	anchors map[string]*Node // the latest definition of each anchor so far
}

// resolve returns n without anchors, aliases and merge keys. path is the length of the
// keys that lead to n.
func (r *resolver) resolve(n *Node, depth, path int) (*Node, error) {
	at := n.Position
	if r.via != nil {
		at = r.via.Position
		r.aliased++
		if r.aliased > maxAliased {
			return nil, at.errOverLimit("aliases expand to more than %d values", maxAliased)
		}
	}
	if err := r.take(at, depth); err != nil {
		return nil, err
	}
	r.bytes -= path + len(n.Text)
	if r.bytes < 0 {
		return nil, at.errOverLimit("aliases and nested keys expand to more than %d MiB", maxGrowth>>20)
	}

	switch n.Kind {
	case anchor:
		r.keep++
		v, err := r.resolve(n.Items[0], depth, path)
		r.keep--
		r.anchors[n.Text] = n.Items[0]
		return v, err
	case alias:
		return r.resolveAlias(n, depth, path)
	case List:
		list := r.writable(n)
		for i, item := range n.Items {
			var err error
			list.Items[i], err = r.resolve(item, depth+1, path)
			if err != nil {
				return nil, err
			}
		}
		return list, nil
	case Map:
		return r.resolveMap(n, depth, path)
	}
	return n, nil
}

// resolveAlias expands an alias. While it does, r.via is set, so that the values are copied and
// counted as aliased, and so that an exceeded limit is reported at the outermost alias.
func (r *resolver) resolveAlias(n *Node, depth, path int) (*Node, error) {
	target := n.Items[0]
	if r.Frozen { // as in release 0.2.0, a nested alias resolves to the anchor's latest definition
		target = r.anchors[n.Text]
	}

	if r.via == nil {
		r.via = n
		defer func() { r.via = nil }()
	}
	return r.resolve(target, depth+1, path)
}

// writable returns n, or a copy if an alias can refer to it.
func (r *resolver) writable(n *Node) *Node {
	if r.keep == 0 && r.via == nil {
		return n
	}
	return &Node{Position: n.Position, Kind: n.Kind, Items: slices.Clone(n.Items), Pairs: slices.Clone(n.Pairs)}
}

func (r *resolver) resolveMap(n *Node, depth, path int) (*Node, error) {
	pairs := n.Pairs // m may be n itself, whose pairs are then rewritten in place
	m := r.writable(n)
	m.Pairs = m.Pairs[:0]

	seen := make(map[string]bool, len(pairs))
	var merged []*Node
	for _, p := range pairs {
		if seen[p.Key] && !r.Repeats {
			return nil, p.Errorf("duplicate key %.64q", p.Key)
		}
		seen[p.Key] = true

		var err error
		p.Value, err = r.resolve(p.Value, depth+1, path+len(p.Key))
		if err != nil {
			return nil, err
		}
		if p.KeyKind != mergeKey {
			m.Pairs = append(m.Pairs, p)
			continue
		}

		sources := []*Node{p.Value}
		if p.Value.Kind == List {
			sources = p.Value.Items
		}
		for _, source := range sources {
			if source.Kind != Map {
				return nil, p.Errorf("<< takes a map, or a list of maps")
			}
		}
		merged = append(merged, sources...)
	}

	for _, source := range merged { // the map's own keys win, then the earlier source
		for _, p := range source.Pairs {
			if !seen[p.Key] {
				seen[p.Key] = true
				m.Pairs = append(m.Pairs, p)
			}
		}
	}
	return m, nil
}
