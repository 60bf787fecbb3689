package folder

import (
	"maps"
	"slices"

	"fleet/node/lib/datafile"
)

// This file tracks which values contain a copy of a secret, made by a .env variable reference
// or a YAML alias.

// scalarID identifies a scalar of a file. An alias has the position of its anchor's value.
type scalarID struct {
	source   string
	position datafile.Position
}

// link records that the value "to" contains a copy of the value "from", and also the reverse
// if equal is set. Each is identified by a parameter name or a scalarID.
func (im *Import) link(from, to any, equal bool) {
	if im.copies == nil {
		im.copies = map[any][]any{}
	}
	im.copies[from] = append(im.copies[from], to)
	if equal {
		im.copies[to] = append(im.copies[to], from)
	}
}

// linkScalars records which scalars make up the value of a parameter.
func (im *Import) linkScalars(source, name string, v *value) {
	if !im.mayHaveAliases || v == nil {
		return
	}
	if isText(v) {
		im.link(scalarID{source, v.Position}, name, true)
	}
	for _, e := range v.Items {
		im.link(scalarID{source, e.Position}, name, false)
	}
	im.linkScalars(source, name, get(v, "value"))
}

// markCopies marks every parameter that contains a secret as secret.
func (im *Import) markCopies() {
	seen := map[any]bool{}
	for _, key := range slices.Sorted(maps.Keys(im.items)) {
		secret := im.items[key]
		if !secret.secret {
			continue
		}

		// A copy can itself be copied, so follow the links transitively.
		queue := []any{secret.Name}
		for len(queue) > 0 {
			next := queue[0]
			queue = queue[1:]
			if seen[next] {
				continue
			}
			seen[next] = true
			queue = append(queue, im.copies[next]...)

			name, _ := next.(string) // empty for a scalarID
			parameter := Item{Type: Parameter, Name: name}
			if n := im.items[parameter.Key()]; n != nil && !n.secret {
				n.secret = true
				im.warn("to keep it in the folder, remove the reference or alias from the input",
					"%s: %s contains the secret %s, so it is a secret too", n.source, n.Name, secret.Name)
			}
		}
	}
}
