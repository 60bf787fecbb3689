package folders

import (
	"bytes"

	"fleet/node/fleet"
	"fleet/node/operator/definitions"
	"fleet/node/spec/folder"
)

// convertRecordingPolicy returns a recording policy's item as it would be stored.
func convertRecordingPolicy(item *folder.Item) (_ *folder.Item, err error) {
	converted := *item
	if converted.Content, err = folder.ParseRecordingPolicy(item.Content); err != nil {
		return nil, err
	}
	return &converted, definitions.Check(item.Type, item.Name, converted.Content, nil)
}

// exportRecordingPolicy returns the file of a stored policy: old, if it already yields that policy.
func exportRecordingPolicy(v *fleet.DefinitionView, old *folder.Item) ([]byte, error) {
	if old != nil {
		if stored, err := folder.ParseRecordingPolicy(old.Content); err == nil && bytes.Equal(stored, v.Bytes()) {
			return old.Content, nil
		}
	}
	return folder.FormatRecordingPolicy(v.Bytes())
}
