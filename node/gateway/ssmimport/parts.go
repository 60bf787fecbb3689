package ssmimport

// This file merges one definition that both the user and the account may have changed. The file of a
// window, association or freeze has a part for each top-level key. Any other definition is a single part.

import (
	"maps"
	"slices"
	"strings"

	"fleet/node/fleet"
	"fleet/node/gateway/shapes"
	"fleet/node/lib/lazyregexp"
	"fleet/node/lib/storedtext"
	"fleet/node/spec/folder"
)

// wholeItem is the key of a definition's only part.
const wholeItem = "content"

// digests identify the parts of a definition, by their keys.
type digests map[string]string

func digestOf(text string) string { return fleet.Sum([]byte(text)).String()[:32] }

// A block is a top-level key of a YAML text with its lines. Comments between them have no key.
type block struct{ key, text string }

var blockStart = lazyregexp.New(`^(?:#|(\w+):(?:\s|$))`)

func splitBlocks(text []byte) []block {
	all := []block{{}}
	for line := range strings.Lines(string(text)) {
		if m := blockStart.FindStringSubmatch(line); m != nil {
			all = append(all, block{key: m[1]})
		}
		all[len(all)-1].text += strings.TrimSuffix(line, "\n") + "\n"
	}
	return all
}

// canonical returns a file as fleet would write it, so that its layout and spelling do not count as an
// edit. The result is nil if the definition is a single part.
func canonical(item *folder.Item) []byte {
	switch item.Type {
	case fleet.WindowType:
		if f, err := folder.ParseWindowFile(item.Content); err == nil {
			return f.Format()
		}
	case fleet.AssociationType:
		if f, err := folder.ParseAssociationFile(item.Content); err == nil {
			return f.Format()
		}
	case fleet.FreezeType:
		if f, err := folder.ParseFreeze(item.Content); err == nil {
			return folder.FormatFreeze(f)
		}
	}
	return nil
}

func digestsOf(item *folder.Item) digests {
	all := digests{}
	for _, b := range splitBlocks(canonical(item)) {
		if b.key != "" {
			all[b.key] = digestOf(b.text)
		}
	}
	if len(all) > 0 {
		return all
	}

	// Reading a folder normalizes the line ends of a file, but not those of a parameter's value.
	content := item.Content
	if text, err := storedtext.Decode(content); err == nil && item.Type != folder.Parameter {
		content = text
	}
	attributes := map[string]string{}
	maps.Copy(attributes, item.Attributes)
	return digests{wholeItem: digestOf(shapes.Encode(attributes) + string(content))}
}

// A merge is the result of mergeParts. Its lists have the keys of parts.
type merge struct {
	item *folder.Item
	base digests // for the next import

	updated   []string // only the account has changed them
	kept      []string // only the user has
	conflicts []string // both have, and the user's are kept
}

// mergeParts combines the folder's definition with the imported one. base describes the previous import.
func mergeParts(base digests, inFolder, imported *folder.Item) merge {
	ours, theirs := digestsOf(inFolder), digestsOf(imported)
	m := merge{item: inFolder, base: maps.Clone(theirs)}

	keys := slices.Concat(sortedKeys(ours), sortedKeys(theirs))
	slices.Sort(keys)
	for _, key := range slices.Compact(keys) {
		switch {
		case ours[key] == theirs[key]:
		case ours[key] == base[key]:
			m.updated = append(m.updated, key)
		case theirs[key] == base[key]:
			m.kept = append(m.kept, key)
		default:
			m.conflicts = append(m.conflicts, key)
		}
	}

	if updated := updateParts(inFolder, imported, m.updated); updated != nil {
		m.item = updated
	} else {
		m.conflicts, m.updated = append(m.conflicts, m.updated...), nil
	}

	// A conflict is reported until the user resolves it.
	for _, key := range m.conflicts {
		m.base.copyPart(base, key)
	}
	return m
}

func (d digests) copyPart(from digests, key string) {
	delete(d, key)
	if digest := from[key]; digest != "" {
		d[key] = digest
	}
}

// updateParts returns the folder's definition with some parts of the imported one. The rest of the file
// keeps its comments. The result is nil if the file has a form in which they cannot be replaced.
func updateParts(inFolder, imported *folder.Item, keys []string) *folder.Item {
	if len(keys) == 0 {
		return inFolder
	}
	if slices.Equal(keys, []string{wholeItem}) {
		return imported
	}

	blocks := splitBlocks(inFolder.Content)
	source := splitBlocks(canonical(imported))
	want, theirs := digestsOf(inFolder), digestsOf(imported)
	for _, key := range keys {
		hasKey := func(b block) bool { return strings.EqualFold(b.key, key) }
		var text string // stays empty if the account has removed the key
		if i := slices.IndexFunc(source, hasKey); i >= 0 {
			text = source[i].text
		}
		if i := slices.IndexFunc(blocks, hasKey); i >= 0 {
			blocks[i].text = text
		} else {
			blocks = append(blocks, block{key, text})
		}
		want.copyPart(theirs, key)
	}

	updated := &folder.Item{Type: inFolder.Type, Name: inFolder.Name}
	for _, b := range blocks {
		updated.Content = append(updated.Content, b.text...)
	}
	if !maps.Equal(digestsOf(updated), want) {
		return nil
	}
	return updated
}

// assumedBase returns the base for a definition that has no record, as after an import by 0.5.0. The
// account wins wherever it has a part, except that a window keeps the tasks that the user may have added.
func assumedBase(inFolder, imported *folder.Item) digests {
	ours, theirs := digestsOf(inFolder), digestsOf(imported)
	base := digests{}
	for key := range theirs {
		base.copyPart(ours, key)
	}

	if imported.Type == fleet.WindowType && folder.LosesTasks(inFolder, imported) {
		for _, key := range []string{"Tasks", "Targets", "Paused"} {
			base.copyPart(theirs, key)
		}
	}
	return base
}
