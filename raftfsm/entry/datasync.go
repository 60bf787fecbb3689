package entry

import "encoding/json"

// NamesDataSync reports whether a notification has the field that voters below Level7
// reject. They reject it even if it is false.
func NamesDataSync(content []byte) bool {
	var fields struct {
		S3 struct{ Inventory json.RawMessage }
	}
	if err := json.Unmarshal(content, &fields); err != nil {
		return false // it is invalid at every level
	}
	return fields.S3.Inventory != nil
}
