package gateway

import (
	"fmt"
	"time"

	"fleet/node/lib/awsjson"
	"fleet/node/spec/window"
	"fleet/node/ssm"
)

const badFilter = "InvalidFilter"

// filteredPage applies pageOfRepeats to the items that match all filters, each of which has a
// Key and Values.
func filteredPage[T, F any](c *call, all []T, fields filterFields[T], filters []F, code string, key func(*T) string) (_ []T, nextToken string, err error) {
	for _, f := range convert[[]ssm.Target](filters) {
		if len(f.Values) == 0 {
			return nil, "", awsjson.Errorf(code, "the filter %.200q has no values", f.Key)
		}
		if all, err = fields.keep(all, f.Key, f.Values, code); err != nil {
			return nil, "", err
		}
	}
	return pageOfRepeats(c, all, key)
}

// filterTime reads a filter's time or date. The default zone is UTC.
func filterTime(key, value, code string) (at time.Time, err error) {
	if at, err = time.Parse(time.RFC3339, value); err == nil { // it keeps fractions of a second
		return at, nil
	}
	if at, err = window.ParseTime(value); err != nil {
		return at, awsjson.Errorf(code, "invalid value %.100q for %s: expected a time such as 2026-11-30T12:00:00Z", value, key)
	}
	return at, nil
}

// pageOfRepeats is like page, for keys that are costly or can repeat. Items with the same key
// keep their order.
func pageOfRepeats[T any](c *call, all []T, key func(*T) string) (items []T, nextToken string, err error) {
	type keyed struct {
		key  string
		item *T
	}

	// Number the repeats of a key, because page requires unique keys.
	list := make([]keyed, len(all))
	seen := map[string]int{}
	for i := range all {
		k := key(&all[i])
		list[i] = keyed{fmt.Sprintf("%s\x00%06d", k, seen[k]), &all[i]}
		seen[k]++
	}

	list, nextToken, err = page(c, list, func(k *keyed) string { return k.key })
	for _, k := range list {
		items = append(items, *k.item)
	}
	return items, nextToken, err
}
