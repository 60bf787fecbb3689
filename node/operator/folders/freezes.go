package folders

import (
	"bytes"

	"fleet/node/fleet"
	"fleet/node/operator/definitions"
	"fleet/node/spec/folder"
	"fleet/node/spec/window"
)

// convertFreeze returns a freeze's item as it would be stored. If old differs only in the
// time zone that it was written in, that is old.
func convertFreeze(item *folder.Item, old *fleet.DefinitionView) (*folder.Item, error) {
	f, err := folder.ParseFreeze(item.Content)
	if err != nil {
		return nil, err
	}
	if text, err := freezeFile(old.Bytes()); err == nil && bytes.Equal(text, folder.FormatFreeze(f)) {
		return asStored(item, old), nil
	}
	converted := *item
	if converted.Content, err = window.Encode(f); err != nil {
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

// exportFreeze returns the file of a stored freeze: old, if it already yields that freeze.
func exportFreeze(v *fleet.DefinitionView, old *folder.Item) ([]byte, error) {
	if old != nil {
		if item, err := convertFreeze(old, v); err == nil && bytes.Equal(item.Content, v.Bytes()) {
			return old.Content, nil
		}
	}
	return freezeFile(v.Bytes())
}
