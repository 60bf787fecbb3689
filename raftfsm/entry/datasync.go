package entry

import "encoding/json"

// DataSyncLevel is the feature level from which a notification can copy the inventory to its bucket.
const DataSyncLevel uint32 = 7

// NeedsDataSyncLevel reports whether a notification has the field that voters below DataSyncLevel
// reject. They reject it even if it is false.
func NeedsDataSyncLevel(content []byte) bool {
	var fields struct {
		S3 struct{ Inventory json.RawMessage }
	}
	if err := json.Unmarshal(content, &fields); err != nil {
		return false // it is invalid at every level
	}
	return fields.S3.Inventory != nil
}
