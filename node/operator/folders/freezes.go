package folders

// A change freeze has two encodings: the file that a user edits in a folder (a folder.Item), and the
// content that the fleet stores. This file converts between them. One freeze can be written in many
// ways, such as in different time zones, so the two sides are compared as canonical files.

import (
	"bytes"
	"context"

	"fleet/node/fleet"
	"fleet/node/operator/definitions"
	"fleet/node/spec/folder"
	"fleet/node/spec/window"
)

// storedFreeze returns a freeze's item as it would be stored. It keeps old's content if only
// the time zone notation differs.
func storedFreeze(item *folder.Item, old *fleet.DefinitionView) (*folder.Item, error) {
	f, err := folder.ParseFreeze(item.Content)
	if err != nil {
		return nil, err
	}

	// If old does not parse, for example because the freeze is new, it counts as different.
	if text, err := freezeFile(old.Bytes()); err == nil && bytes.Equal(text, folder.FormatFreeze(f)) {
		return asStored(item, old), nil
	}

	converted := *item
	converted.Content, err = window.Encode(f)
	if err != nil {
		return nil, err
	}
	return &converted, definitions.Check(item.Type, item.Name, converted.Content, nil)
}

// freezeFile returns the stored form of a freeze as a file.
func freezeFile(content []byte) ([]byte, error) {
	f, err := window.ParseFreeze(content)
	if err != nil {
		return nil, err
	}
	return folder.FormatFreeze(f), nil
}

// exportFreeze returns the file for a stored freeze. It keeps an existing file that is valid and
// equivalent, so that an export preserves the user's comments and time zones.
func exportFreeze(_ context.Context, _ *Edit, freeze pair) ([]byte, error) {
	if hasFile := freeze.item != nil; hasFile {
		converted, err := storedFreeze(freeze.item, freeze.stored)
		if err == nil && bytes.Equal(converted.Content, freeze.stored.Bytes()) {
			return freeze.item.Content, nil
		}
	}
	return freezeFile(freeze.stored.Bytes())
}

// convertFreeze adapts storedFreeze to the signature that the table forms requires.
func convertFreeze(_ context.Context, _ *Plan, freeze pair) (*folder.Item, error) {
	return storedFreeze(freeze.item, freeze.stored)
}

// checkFreeze validates a freeze's file without contacting the fleet.
func checkFreeze(item *folder.Item) error {
	nothingStored := new(fleet.DefinitionView)
	_, err := storedFreeze(item, nothingStored)
	return err
}
