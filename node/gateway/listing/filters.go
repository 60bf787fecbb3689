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

// FilteredPage returns the requested page of the items that match all filters of a request, in the
// order of sortKey. fields has the filter keys that the operation supports, and code is its AWS error
// code for an invalid filter. It modifies all.
func FilteredPage[T, F any](
	c *call.Call, all []T, fields Filters[T], filters []F, code string, sortKey func(*T) string,
) (_ []T, nextToken string, err error) {
	// Operations have their own filter types. F must have the fields Key and Values, like ssm.Target.
	for _, f := range shapes.Convert[[]ssm.Target](filters) {
		if len(f.Values) == 0 {
			return nil, "", awsjson.Errorf(code, "the filter %.200q has no values", f.Key)
		}
		if all, err = fields.Keep(all, f.Key, f.Values, code); err != nil {
			return nil, "", err
		}
	}
	return PageOfRepeats(c, all, sortKey)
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

// Filters maps each supported filter key, such as "Name", to a function that returns an item's values
// for that key. The item matches a filter that lists any of them.
type Filters[T any] map[string]func(*T) []string

// Keep returns the items whose field has one of the values. An unknown key is an error with code.
func (f Filters[T]) Keep(all []T, key string, values []string, code string) ([]T, error) {
	field := f[key]
	if field == nil {
		supported := strings.Join(slices.Sorted(maps.Keys(f)), ", ")
		return nil, awsjson.Errorf(code, "fleet does not support the filter key %.200q: expected one of %s", key, supported)
	}

	isWanted := func(value string) bool { return slices.Contains(values, value) }
	return slices.DeleteFunc(all, func(item T) bool {
		return !slices.ContainsFunc(field(&item), isWanted)
	}), nil
}

// PrefixesOf returns all prefixes of a name: "w", "we" and "web" for "web". Keep compares whole
// values, so a function in Filters returns these to match by prefix.
func PrefixesOf(name string) (prefixes []string) {
	for i := range len(name) {
		prefixes = append(prefixes, name[:i+1])
	}
	return prefixes
}
