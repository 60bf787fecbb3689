package folder

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"fleet/node/fleet"
	"fleet/node/lib/datafile"
	"fleet/node/lib/wire"
)

// A grants file lists who may read the parameters below a path, or a single named parameter:
//
//	kind: grants
//	grants:
//	  /app:
//	    - label: [role=web]
//	      user: [app]
//	  /motd:
//	    - hosts: all
//	  /db:
//	    owner: nightly
//	    readers:
//	      - label: [role=db]
const kindGrants = "grants"

// NoGrants is the type of the item for a file with "grants: {}". It is not a definition. It states that
// the folder manages grants, so that pruning can revoke the last of them.
const NoGrants = "NoGrants"

// statesNoGrants reports whether a grants file has an explicitly empty map. A missing one could be
// the result of a bad edit, and is an error.
func statesNoGrants(tree *value) bool {
	list := get(tree, kindGrants)
	onlyKindAndGrants := len(tree.Pairs) == 2 // any other key could be a grant that lost its indentation
	return onlyKindAndGrants && list != nil && list.Kind == datafile.Map && len(list.Pairs) == 0
}

// parseGrants parses a grants file.
func parseGrants(tree *value) ([]*Item, error) {
	list := get(tree, kindGrants)
	if list == nil || len(list.Pairs) == 0 {
		return nil, errors.New("no grants defined: expected a map of paths under grants, or {} for none")
	}

	var items []*Item
	var problems []error
	for _, p := range list.Pairs {
		readers, attributes, err := cutOwner(p.Value)
		if err != nil {
			problems = append(problems, fmt.Errorf("%s%s: %w", linePrefix(p.Value), p.Key, err))
			continue
		}
		if strings.Trim(p.Key, "/") == "" {
			problems = append(problems, fmt.Errorf("%scannot grant %q: specify a path below /, or a parameter name", linePrefix(p.Value), p.Key))
			continue
		}

		g := fleet.ReadGrant{}
		for _, r := range readers {
			reader, err := readerOf(r)
			if err != nil {
				problems = append(problems, fmt.Errorf("%s%s: %w", linePrefix(r), p.Key, err))
			}
			g.Readers = append(g.Readers, reader)
		}
		items = append(items, &Item{
			Type:       fleet.GrantType,
			Name:       strings.TrimRight(p.Key, "/"),
			Content:    g.Encode(),
			Attributes: attributes,
			Line:       int(p.Value.Line),
		})
	}
	return items, errors.Join(problems...)
}

// cutOwner separates a grant's readers from its optional owner.
func cutOwner(v *value) (readers []*value, attributes map[string]string, err error) {
	rest := *v
	if owner := get(v, "owner"); owner != nil {
		if _, err := fleet.ParseOperatorName(textOf(owner)); err != nil {
			return nil, nil, fmt.Errorf("invalid owner: %w", err)
		}
		attributes = map[string]string{fleet.OwnerAttribute: textOf(owner)}
		rest.Pairs = slices.DeleteFunc(slices.Clone(v.Pairs), func(p datafile.Pair) bool { return strings.EqualFold(p.Key, "owner") })
	}

	// What remains is {readers: LIST}, the list itself, or a single reader.
	if list := get(&rest, "readers"); list != nil && len(rest.Pairs) == 1 {
		return listOf(list), attributes, nil
	}
	return listOf(&rest), attributes, nil
}

// readerOf parses one reader, such as {label: [role=web], user: [app]}. Each key takes one value or a list.
func readerOf(v *value) (r fleet.Reader, err error) {
	allHosts := false
	for _, p := range v.Pairs {
		for _, t := range listOf(p.Value) {
			switch strings.ToLower(p.Key) {
			case "label", "labels":
				if err := addReaderLabel(&r, textOf(t)); err != nil {
					return r, err
				}
			case "user", "users":
				r.Users = append(r.Users, textOf(t))
			case "hosts":
				allHosts = strings.EqualFold(textOf(t), "all")
				if !allHosts {
					return r, fmt.Errorf("invalid hosts %.80q: expected all, or use label instead", textOf(t))
				}
			case "owner":
				return r, errors.New("the owner belongs to the whole grant: write owner: NAME, and list the readers under readers")
			default:
				return r, fmt.Errorf("unknown key %.64q: expected label, hosts or user", p.Key)
			}
		}
	}

	// A reader without labels matches every host, so the file must ask for that explicitly.
	hasLabels := len(r.Labels) > 0
	if allHosts == hasLabels { // both or neither
		return r, errors.New("specify the hosts with either label: [KEY=VALUE] or hosts: all")
	}
	return r, nil
}

// addReaderLabel limits a reader to the hosts with the label KEY=VALUE.
func addReaderLabel(r *fleet.Reader, label string) error {
	key, text, isPair := strings.Cut(label, "=")
	if !isPair {
		return fmt.Errorf("invalid label %.80q: expected KEY=VALUE", label)
	}
	if old, repeated := r.Labels[key]; repeated && old != text {
		return fmt.Errorf("label %.80q has more than one value: list a separate reader for each value", key)
	}

	if r.Labels == nil {
		r.Labels = map[string]string{}
	}
	r.Labels[key] = text
	return nil
}

// formatGrants writes a file with grants. The same grants give the same bytes.
func formatGrants(items []*Item) ([]byte, error) {
	var b bytes.Buffer
	b.WriteString("kind: " + kindGrants + "\n" + kindGrants + ":\n")
	list := func(texts []string) string {
		for i := range texts {
			texts[i] = quote(texts[i])
		}
		return "[" + strings.Join(texts, ", ") + "]"
	}

	for _, item := range sorted(items) {
		var g fleet.ReadGrant
		if err := wire.StrictJSON(item.Content, &g); err != nil {
			return nil, fmt.Errorf("grant %s: %w", item.Name, err)
		}

		fmt.Fprintf(&b, "  %s:\n", quote(item.Name))
		indent := "    "
		if owner := item.Attributes[fleet.OwnerAttribute]; owner != "" {
			fmt.Fprintf(&b, "    owner: %s\n    readers:\n", quote(owner))
			indent += "  "
		}

		for _, r := range g.Readers {
			var labels []string
			for _, k := range slices.Sorted(maps.Keys(r.Labels)) {
				labels = append(labels, k+"="+r.Labels[k])
			}
			if len(labels) > 0 {
				fmt.Fprintf(&b, "%s- label: %s\n", indent, list(labels))
			} else {
				b.WriteString(indent + "- hosts: all\n")
			}
			if len(r.Users) > 0 {
				fmt.Fprintf(&b, "%s  user: %s\n", indent, list(r.Users))
			}
		}
	}
	return b.Bytes(), nil
}
