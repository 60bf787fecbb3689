package ansibleinventory

import (
	"fleet/node/lib/datafile"
	"fleet/node/lib/lazyregexp"
)

// ansibleTag matches a line up to one of Ansible's own YAML tags, after a key or a list's dash.
var ansibleTag = lazyregexp.New(`(?m)^([ -]*(?:[\w.-]+: +)?)!(?:vault|unsafe) `)

// parseTree parses a YAML or JSON file.
func parseTree(text []byte) (*datafile.Node, error) {
	// datafile accepts no tags. An encrypted value can still be recognized by its header.
	untagged := ansibleTag.ReplaceAllString(string(text), "$1")
	return datafile.Parse([]byte(untagged), datafile.Options{MaxSize: maxFileSize})
}

func parseYAML(text []byte) (*inventory, error) {
	root, err := parseTree(text)
	if err != nil {
		return nil, err
	}
	groups, err := pairsOf(root, "groups")
	if err != nil {
		return nil, err
	}

	for _, entry := range groups {
		if entry.Key == "plugin" && entry.Value.Kind == datafile.String {
			return nil, needsAnsible("an inventory plugin")
		}
	}

	inv := newInventory()
	for _, entry := range groups {
		g, err := inv.ensureGroup(entry.Key)
		if err != nil {
			return nil, entry.Errorf("%v", err)
		}
		if err := inv.readGroup(g, entry.Value); err != nil {
			return nil, err
		}
	}
	return inv, nil
}

func (inv *inventory) readGroup(g *group, node *datafile.Node) error {
	sections, err := pairsOf(node, "hosts, children and vars")
	if err != nil {
		return err
	}

	for _, section := range sections {
		if err := inv.readSection(g, section); err != nil {
			return err
		}
	}
	return nil
}

func (inv *inventory) readSection(g *group, section datafile.Pair) error {
	switch section.Key {
	case sectionHosts:
		return inv.readHosts(g, section.Value)
	case sectionChildren:
		return inv.readChildren(g, section.Value)
	case sectionVars:
		return readVariables(section.Value, g.vars)
	default:
		return section.Errorf("unknown key %.64q in group %.64q: expected hosts, children or vars", section.Key, g.name)
	}
}

func (inv *inventory) readHosts(g *group, node *datafile.Node) error {
	hosts, err := membersOf(node, "hosts")
	if err != nil {
		return err
	}

	for _, entry := range hosts {
		vars := variables{}
		if err := readVariables(entry.Value, vars); err != nil {
			return err
		}
		if err := inv.addHosts(g, entry.Key, vars); err != nil {
			return entry.Errorf("%v", err)
		}
	}
	return nil
}

func (inv *inventory) readChildren(parent *group, node *datafile.Node) error {
	children, err := membersOf(node, "groups")
	if err != nil {
		return err
	}

	for _, entry := range children {
		child, err := inv.ensureGroup(entry.Key)
		if err != nil {
			return entry.Errorf("%v", err)
		}
		child.parents = append(child.parents, parent)
		if err := inv.readGroup(child, entry.Value); err != nil {
			return err
		}
	}
	return nil
}

func readVariables(node *datafile.Node, into variables) error {
	entries, err := pairsOf(node, "variables")
	if err != nil {
		return err
	}

	for _, entry := range entries {
		switch entry.Value.Kind {
		case datafile.Null:
			into.set(entry.Key, "")
		case datafile.List, datafile.Map:
			into.set(entry.Key, string(entry.Value.JSON()))
		default:
			into.set(entry.Key, entry.Value.Text)
		}
	}
	return nil
}

// pairsOf returns the entries of a map, which may be left empty. content names them in the error.
func pairsOf(node *datafile.Node, content string) ([]datafile.Pair, error) {
	if node.Kind != datafile.Map && node.Kind != datafile.Null {
		return nil, node.Errorf("expected a map of %s", content)
	}
	return node.Pairs, nil
}

// membersOf is pairsOf, but also accepts a single name, as in "hosts: web1".
func membersOf(node *datafile.Node, content string) ([]datafile.Pair, error) {
	if node.Kind != datafile.String {
		return pairsOf(node, content)
	}
	only := datafile.Pair{Position: node.Position, Key: node.Text, Value: &datafile.Node{Kind: datafile.Null}}
	return []datafile.Pair{only}, nil
}
