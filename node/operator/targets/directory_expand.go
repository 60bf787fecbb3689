package targets

// This file expands a node set, such as "web[01-20],db*,@canaries", into hosts. Package nodeset
// parses the expression, and calls back for each name, glob pattern and saved target. A saved target
// (@NAME) is a stored node set or label filter, and can include other saved targets.

import (
	"fmt"
	"path"
	"slices"
	"strings"

	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/spec/nodeset"
)

// Expand returns the nodes in the node sets. An unknown or ambiguous name is an error, and so is
// a subtracted pattern that matches no host.
func (d *Directory) Expand(option string, sets []string) ([]fleet.NodeView, error) {
	var nodes []fleet.NodeView
	seen := map[fleet.NodeID]bool{}
	for _, text := range sets {
		ids, missing, err := d.resolveNodeSet(text, nil)
		switch {
		case err != nil:
			return nil, err
		case len(missing) > 0:
			return nil, d.errUnknownHosts(missing)
		case len(ids) == 0:
			// An empty set must not fall back to other selectors.
			empty := fleet.Errorf(fleet.NotFound, "%s matches no hosts%s", text, d.rolesSuffix())
			return nil, operator.InOption(option, empty.WithHint("list them with: fleet node ls"))
		}
		if err := d.checkSubtracted(text); err != nil {
			return nil, err
		}

		for _, id := range ids {
			if n := d.byNameOrID[id][0]; !seen[n.InstanceId] {
				seen[n.InstanceId] = true
				nodes = append(nodes, *n)
			}
		}
	}
	return nodes, nil
}

// members returns the node IDs of a saved target. within lists the enclosing targets, to
// detect cycles. An unknown host produces only a note, because saved targets outlive hosts.
func (d *Directory) members(name string, within []string) ([]string, error) {
	if ids, ok := d.memberCache[name]; ok {
		return slices.Clone(ids), nil
	}
	chain := append(slices.Clone(within), name)
	if slices.Contains(within, name) {
		return nil, fleet.Errorf(fleet.Invalid, "saved target %s refers to itself: @%s", name, strings.Join(chain, " includes @")).
			WithHint("redefine one of them with: fleet target put NAME SET")
	}

	t, err := d.target(name)
	if err != nil {
		return nil, err
	}
	d.targets = append(d.targets, *t)
	labels, ok := LabelsOf(*t)
	if !ok && len(t.Targets) > 0 {
		return nil, fleet.Errorf(fleet.Invalid, "saved target %s has label selectors that this release does not support", name).
			WithHint("upgrade the client")
	}

	// Start from the target's node set, or from all hosts, and then keep those with its labels.
	ids := IDs(d.all)
	if t.NodeSet != "" {
		var missing []string
		if ids, missing, err = d.resolveNodeSet(t.NodeSet, chain); err != nil {
			return nil, err
		}
		if len(missing) > 0 {
			note := fmt.Sprintf("target %s names hosts that are not in the fleet%s: %s", name, d.rolesSuffix(), nodeset.Fold(missing))
			d.notes = append(d.notes, note)
		}
	}

	ids = slices.DeleteFunc(ids, func(id string) bool { return !fleet.HasLabels(d.byNameOrID[id][0].Labels, labels) })
	d.memberCache[name] = ids
	return slices.Clone(ids), nil
}

// resolveNodeSet returns the node IDs in a node set, and all names in it that match no node, including
// those in exclusions. within lists the saved targets that enclose the set.
func (d *Directory) resolveNodeSet(text string, within []string) (ids, missing []string, err error) {
	e := &expansion{dir: d, text: text, within: within}
	lookups := nodeset.Fleet{Group: e.group, Match: d.idsMatchingGlob, Name: e.resolve}
	words, err := nodeset.Expand(text, max(maxNamed, d.limit), lookups)
	if err != nil {
		return nil, nil, err
	}
	if e.ambiguous != nil {
		return nil, nil, e.ambiguous
	}

	// Each word is now an ID, or a name that matches no node.
	slices.Sort(e.missing)
	missing = slices.Compact(e.missing)
	for _, word := range words {
		if _, isMissing := slices.BinarySearch(missing, word); !isMissing {
			ids = append(ids, word)
		}
	}
	return ids, missing, nil
}

// idsMatchingGlob returns the IDs of the nodes whose names match a glob pattern, ignoring case.
func (d *Directory) idsMatchingGlob(pattern string) (ids []string) {
	for _, n := range d.all {
		if ok, err := path.Match(strings.ToLower(pattern), strings.ToLower(n.Name)); ok && err == nil {
			ids = append(ids, string(n.InstanceId))
		}
	}
	return ids
}

// An expansion looks up the names in one node set, and collects those that it cannot resolve.
type expansion struct {
	dir    *Directory
	text   string   // the node set
	within []string // the saved targets that enclose it

	missing   []string // names that match no node
	ambiguous error    // for the first name that matches several
}

// group returns the node IDs of @name.
func (e *expansion) group(name string) ([]string, error) {
	if name == everyNode {
		return IDs(e.dir.all), nil
	}
	return e.dir.members(name, e.within)
}

// resolve returns the ID of the one node that word names, or else word itself. It also fills
// Directory.explicit.
func (e *expansion) resolve(word string) string {
	nodes := e.dir.nodesNamed(word)
	if len(nodes) == 0 {
		e.missing = append(e.missing, word)
		return word
	}
	if len(nodes) > 1 {
		if e.ambiguous == nil {
			e.ambiguous = errAmbiguousName(nodes, word)
		}
		return word
	}

	// Mark only hosts that the user named. For "web1,@db", this function gets web1, but also the ID
	// of each member of db. Those IDs can be recognized because they do not appear in the text.
	id := nodes[0].InstanceId
	if e.dir.access != nil && len(e.within) == 0 {
		isGroupMember := word == string(id) && !strings.Contains(e.text, word)
		if !isGroupMember {
			e.dir.explicit[id] = true
		}
	}
	return string(id)
}

func errAmbiguousName(nodes []*fleet.NodeView, name string) error {
	views := operator.Map(nodes, func(n *fleet.NodeView) fleet.NodeView { return *n })
	_, err := Only(views, name)
	return err
}
