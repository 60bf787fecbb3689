// Package shapes converts the values in SSM's requests and responses, whose types the service model calls
// shapes.
package shapes

import (
	"cmp"
	"encoding/json"
	"fleet/node/fleet"
	"fleet/node/ssm"
	"maps"
	"slices"
	"strings"
)

// TagPrefix starts the key of a tag in targets, filters and annotations.
const TagPrefix = "tag:"

// ValueOr returns an optional field's value, or a default.
func ValueOr[T any](field *T, otherwise T) T { return *cmp.Or(field, &otherwise) }

// Encode returns the JSON of a value that consists of text, numbers, lists and structures.
func Encode(value any) string {
	b, err := json.Marshal(value)
	if err != nil {
		panic(err)
	}
	return string(b)
}

// Convert copies the fields that two shapes have in common, by their names in JSON.
func Convert[To any](from any) (to To) {
	if err := json.Unmarshal([]byte(Encode(from)), &to); err != nil {
		panic(err) // the two types disagree about a field
	}
	return to
}

// TimeOf converts an instant to an SSM time. An unset instant becomes 0, which responses omit.
func TimeOf(at fleet.Instant) ssm.Time { return ssm.Time(at) }

// IsSet reports whether there is something other than empty and false values at a dotted path.
func IsSet(value any, path string) bool {
	switch v := value.(type) {
	case []any:
		return slices.ContainsFunc(v, func(item any) bool { return IsSet(item, path) })
	case map[string]any:
		if name, rest, _ := strings.Cut(path, "."); name != "" {
			return IsSet(v[name], rest)
		}
		return IsSet(slices.Collect(maps.Values(v)), "")
	}
	return value != nil && value != "" && value != false
}

// OperatorARN returns the ARN that stands for an operator or lease.
func OperatorARN(name fleet.OperatorName) string {
	return "arn:aws:iam::" + ssm.Account + ":user/" + string(name)
}

// ShortDigest returns 128 bits of the digest of a value's JSON. Annotations store it, so it must not
// change.
func ShortDigest(value any) string {
	return fleet.Sum([]byte(Encode(value))).String()[:32]
}
