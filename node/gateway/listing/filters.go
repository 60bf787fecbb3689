package listing

import (
	"maps"
	"slices"
	"strings"
	"time"

	"fleet/node/gateway/call"
	"fleet/node/gateway/shapes"
	"fleet/node/lib/awsjson"
	"fleet/node/spec/window"
	"fleet/node/ssm"
)

// FilteredPage applies PageOfRepeats to the items that match all filters, each of which has a
// Key and Values.
func FilteredPage[T, F any](
	c *call.Call, all []T, fields Filters[T], filters []F, code string, key func(*T) string,
) (_ []T, nextToken string, err error) {
	for _, f := range shapes.Convert[[]ssm.Target](filters) {
		if len(f.Values) == 0 {
			return nil, "", awsjson.Errorf(code, "the filter %.200q has no values", f.Key)
		}
		if all, err = fields.Keep(all, f.Key, f.Values, code); err != nil {
			return nil, "", err
		}
	}
	return PageOfRepeats(c, all, key)
}

// ParseFilterTime reads a filter's time or date. The default zone is UTC.
func ParseFilterTime(key, value, code string) (at time.Time, err error) {
	if at, err = time.Parse(time.RFC3339, value); err == nil { // it keeps fractions of a second
		return at, nil
	}
	if at, err = window.ParseTime(value); err != nil {
		return at, awsjson.Errorf(code, "invalid value %.100q for %s: expected a time such as 2026-11-30T12:00:00Z", value, key)
	}
	return at, nil
}

// Filters gives, for each filter key, an item's values.
type Filters[T any] map[string]func(*T) []string

// Keep returns the items whose field has one of the values. An unknown key is an error with code.
func (f Filters[T]) Keep(all []T, key string, values []string, code string) ([]T, error) {
	field := f[key]
	if field == nil {
		supported := strings.Join(slices.Sorted(maps.Keys(f)), ", ")
		return nil, awsjson.Errorf(code, "fleet does not support the filter key %.200q: expected one of %s", key, supported)
	}
	return slices.DeleteFunc(all, func(item T) bool {
		return !slices.ContainsFunc(field(&item), func(v string) bool { return slices.Contains(values, v) })
	}), nil
}

// PrefixesOf returns the values of a prefix filter that match a name.
func PrefixesOf(name string) (prefixes []string) {
	for i := range len(name) {
		prefixes = append(prefixes, name[:i+1])
	}
	return prefixes
}
