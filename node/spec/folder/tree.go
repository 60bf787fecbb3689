package folder

import (
	"fmt"
	"strings"

	"fleet/node/lib/datafile"
)

// value is a value of a YAML or JSON file. Scalars are text as it was written:
// 1.10 stays 1.10, and 0123 stays 0123.
type value = datafile.Node

// parseTree reads a JSON or YAML file.
func parseTree(b []byte) (*value, error) {
	return datafile.Parse(b, datafile.Options{MaxSize: MaxImport})
}

func isText(v *value) bool {
	return v.Kind != datafile.Null && v.Kind != datafile.List && v.Kind != datafile.Map
}

// textOf returns the text of a scalar other than null, or "".
func textOf(v *value) string {
	if v == nil || !isText(v) {
		return ""
	}
	return v.Text
}

// get is the value of a key in any case of letters; nil if there is none.
func get(v *value, key string) *value {
	for _, p := range v.Pairs {
		if strings.EqualFold(p.Key, key) {
			return p.Value
		}
	}
	return nil
}

// at names the place of a value for a message.
func at(v *value) string {
	if v.Line == 0 {
		return ""
	}
	return fmt.Sprintf("line %d: ", v.Line)
}
