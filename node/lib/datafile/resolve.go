package datafile

import "slices"

// resolver expands aliases and merge keys, and rejects repeated keys. For example:
//
//	base: &b {x: 1, y: 2}
//	next: {<<: *b, y: 3}    # becomes {y: 3, x: 1}
//
// Here, &b is an anchor, *b is an alias and << is a merge key. In the tree, anchors and aliases are
// nodes whose Text is the name, and whose only item is the value that the name refers to.
//
// It rewrites the tree in place, except below an anchor: every alias expands the anchor's original
// nodes again, so those are copied. Nested aliases can grow exponentially, so every value that the
// resolver visits counts toward the limits.
type resolver struct {
	budget
	Options
	bytes       int              // remaining budget for expanded text
	aliased     int              // values reached through aliases
	anchorDepth int              // number of anchors that enclose the current node
	outerAlias  *Node            // the outermost alias being expanded, or nil
	anchors     map[string]*Node // the latest definition of each anchor so far
}

// countValue counts n toward the limits, and fails if it exceeds one.
func (r *resolver) countValue(n *Node, depth, pathLength int) error {
	at := n.Position
	if r.outerAlias != nil {
		at = r.outerAlias.Position
		r.aliased++
		if r.aliased > maxAliased {
			return at.errOverLimit("aliases expand to more than %d values", maxAliased)
		}
	}
	if err := r.take(at, depth); err != nil { // limits the depth and the total number of values
		return err
	}

	// The keys count again for each value, because an import prefixes every value with its full path.
	r.bytes -= pathLength + len(n.Text)
	if r.bytes < 0 {
		return at.errOverLimit("aliases and nested keys expand to more than %d MiB", maxGrowth>>20)
	}
	return nil
}

// resolve returns n without anchors, aliases and merge keys. pathLength is the total length of the
// keys that lead to n.
func (r *resolver) resolve(n *Node, depth, pathLength int) (*Node, error) {
	if err := r.countValue(n, depth, pathLength); err != nil {
		return nil, err
	}

	switch n.Kind {
	case anchor:
		original := n.Items[0]
		r.anchorDepth++
		resolved, err := r.resolve(original, depth, pathLength)
		r.anchorDepth--
		r.anchors[n.Text] = original
		return resolved, err
	case alias:
		return r.resolveAlias(n, depth, pathLength)
	case List:
		list := r.writable(n)
		for i, item := range n.Items {
			var err error
			list.Items[i], err = r.resolve(item, depth+1, pathLength)
			if err != nil {
				return nil, err
			}
		}
		return list, nil
	case Map:
		return r.resolveMap(n, depth, pathLength)
	}
	return n, nil
}

// resolveAlias expands an alias. While it does, r.outerAlias is set, so that the values are copied and
// counted as aliased, and so that an exceeded limit is reported at the outermost alias.
func (r *resolver) resolveAlias(n *Node, depth, pathLength int) (*Node, error) {
	target := n.Items[0]
	if r.Frozen {
		// A name can be anchored twice. Release 0.2.0 resolved a nested alias to the latest definition
		// at the time of expansion. Stored content keeps that behavior, so that all hosts read it alike.
		target = r.anchors[n.Text]
	}

	if r.outerAlias == nil {
		r.outerAlias = n
		defer func() { r.outerAlias = nil }()
	}
	return r.resolve(target, depth+1, pathLength)
}

// writable returns n, or a copy if an alias can refer to it.
func (r *resolver) writable(n *Node) *Node {
	if r.anchorDepth == 0 && r.outerAlias == nil {
		return n
	}
	return &Node{Position: n.Position, Kind: n.Kind, Items: slices.Clone(n.Items), Pairs: slices.Clone(n.Pairs)}
}

// resolveMap resolves the values of a map, and replaces its merge keys with the pairs that they add.
func (r *resolver) resolveMap(n *Node, depth, pathLength int) (*Node, error) {
	// m may be n itself, in which case m.Pairs reuses the array of pairs. That is safe, because the
	// first loop appends at most one pair for each that it has read.
	pairs := n.Pairs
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
		p.Value, err = r.resolve(p.Value, depth+1, pathLength+len(p.Key))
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
