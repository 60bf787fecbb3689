package folder

import (
	"maps"
	"slices"

	"fleet/node/lib/datafile"
)

// A .env variable reference or a YAML alias can copy a secret into another value:
//
//	PASSWORD=hunter2
//	URL=postgres://app:${PASSWORD}@db1
//
// If PASSWORD is imported as a secret, URL must not be written to the folder in plaintext either.
// The parsers record each copy as a link in the graph Import.copies. Once all files are read,
// markCopies follows those links from every secret.

// Values for the last argument of recordCopy.
const (
	wholeValue  = true
	partOfValue = false
)

// scalarID identifies a scalar of a file. An alias has the position of its anchor's value.
type scalarID struct {
	source   string
	position datafile.Position
}

// recordCopy records that the value "to" contains a copy of the value "from", and also the reverse
// if equal is set. Each is identified by a parameter name or a scalarID.
func (im *Import) recordCopy(from, to any, equal bool) {
	if im.copies == nil {
		im.copies = map[any][]any{}
	}
	im.copies[from] = append(im.copies[from], to)
	if equal {
		im.copies[to] = append(im.copies[to], from)
	}
}

// linkScalars records which scalars make up the value of a parameter. Two parameters that share a
// scalar through an alias are then connected through its scalarID.
func (im *Import) linkScalars(source, name string, v *value) {
	if !im.mayHaveAliases || v == nil {
		return
	}
	if isText(v) {
		im.recordCopy(scalarID{source, v.Position}, name, wholeValue)
	}
	for _, element := range v.Items {
		im.recordCopy(scalarID{source, element.Position}, name, partOfValue)
	}
	im.linkScalars(source, name, get(v, "value")) // the long form, {value: ..., description: ...}
}

// markCopies marks every parameter that contains a secret as secret.
func (im *Import) markCopies() {
	seen := map[any]bool{}
	for _, key := range slices.Sorted(maps.Keys(im.items)) {
		if item := im.items[key]; item.secret {
			im.markCopiesOf(item.Name, seen)
		}
	}
}

func (im *Import) markCopiesOf(secretName string, seen map[any]bool) {
	for _, item := range im.copiesOf(secretName, seen) {
		if !item.secret {
			item.secret = true
			im.warn("to keep it in the folder, remove the reference or alias from the input",
				"%s: %s contains the secret %s, so it is a secret too", item.source, item.Name, secretName)
		}
	}
}

// copiesOf returns a parameter, its copies, and the copies of those. It skips the values in seen, and
// adds those that it visits.
func (im *Import) copiesOf(original string, seen map[any]bool) (found []*imported) {
	queue := []any{original}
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
		if item := im.items[parameter.Key()]; item != nil {
			found = append(found, item)
		}
	}
	return found
}
