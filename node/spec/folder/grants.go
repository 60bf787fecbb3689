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

// A file with grants says who may read the parameters below a path, or one by its name:
//
//	kind: grants
//	grants:
//	  /app:
//	    - label: [role=web]
//	      user: [app]
//	  /motd:
//	    - hosts: all
const kindGrants = "grants"

// grants reads the table of such a file.
func grants(tree *value) ([]*Item, error) {
	list := get(tree, kindGrants)
	if list == nil || len(list.Pairs) == 0 {
		return nil, errors.New("no grants defined: expected a map of paths under grants")
	}
	var items []*Item
	var problems []error
	for _, p := range list.Pairs {
		readers := p.Value.Items
		if p.Value.Kind != datafile.List {
			readers = []*value{p.Value}
		}
		if strings.Trim(p.Key, "/") == "" {
			problems = append(problems, fmt.Errorf("%scannot grant %q: specify a path below /, or a parameter name", at(p.Value), p.Key))
			continue
		}
		g := fleet.ReadGrant{}
		for _, r := range readers {
			reader, err := readerOf(r)
			if err != nil {
				problems = append(problems, fmt.Errorf("%s%s: %w", at(r), p.Key, err))
			}
			g.Readers = append(g.Readers, reader)
		}
		items = append(items, &Item{Type: fleet.GrantType, Name: strings.TrimRight(p.Key, "/"), Content: g.Encode(), Line: int(p.Value.Line)})
	}
	return items, errors.Join(problems...)
}

func readerOf(v *value) (r fleet.Reader, err error) {
	all := false
	for _, p := range v.Pairs {
		texts := []*value{p.Value}
		if p.Value.Kind == datafile.List {
			texts = p.Value.Items
		}
		for _, t := range texts {
			key, text, pair := strings.Cut(textOf(t), "=")
			switch strings.ToLower(p.Key) {
			case "label", "labels":
				if !pair {
					return r, fmt.Errorf("invalid label %.80q: expected KEY=VALUE", textOf(t))
				}
				if r.Labels == nil {
					r.Labels = map[string]string{}
				}
				r.Labels[key] = text
			case "user", "users":
				r.Users = append(r.Users, textOf(t))
			case "hosts":
				if all = strings.EqualFold(textOf(t), "all"); !all {
					return r, fmt.Errorf("invalid hosts %.80q: expected all, or use label instead", textOf(t))
				}
			default:
				return r, fmt.Errorf("unknown key %.64q: expected label, hosts or user", p.Key)
			}
		}
	}
	if all == (len(r.Labels) > 0) {
		return r, errors.New("specify the hosts with either label: [KEY=VALUE] or hosts: all")
	}
	return r, nil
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
		for _, r := range g.Readers {
			var labels []string
			for _, k := range slices.Sorted(maps.Keys(r.Labels)) {
				labels = append(labels, k+"="+r.Labels[k])
			}
			if len(labels) > 0 {
				fmt.Fprintf(&b, "    - label: %s\n", list(labels))
			} else {
				b.WriteString("    - hosts: all\n")
			}
			if len(r.Users) > 0 {
				fmt.Fprintf(&b, "      user: %s\n", list(r.Users))
			}
		}
	}
	return b.Bytes(), nil
}
