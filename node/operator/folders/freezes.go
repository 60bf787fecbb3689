package folders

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

func exportFreeze(_ context.Context, _ *Edit, d pair) ([]byte, error) {
	if d.item != nil {
		if item, err := storedFreeze(d.item, d.stored); err == nil && bytes.Equal(item.Content, d.stored.Bytes()) {
			return d.item.Content, nil
		}
	}
	return freezeFile(d.stored.Bytes())
}

func convertFreeze(_ context.Context, _ *Plan, d pair) (*folder.Item, error) {
	return storedFreeze(d.item, d.stored)
}

func checkFreeze(item *folder.Item) error {
	_, err := storedFreeze(item, new(fleet.DefinitionView))
	return err
}
