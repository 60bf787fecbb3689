// Package listing filters and paginates the results of SSM's List and Describe operations.
package listing

import (
	"fmt"
	"math"
	"slices"
	"strings"

	"fleet/node/gateway/call"
	"fleet/node/lib/awsjson"
	"fleet/node/ssm"
)

// Page sorts items by a unique key, and returns the requested page and the token of the next.
func Page[T any](c *call.Call, all []T, key func(*T) string) (_ []T, nextToken string, _ error) {
	slices.SortFunc(all, func(a, b T) int { return strings.Compare(key(&a), key(&b)) })
	items, nextToken, err := awsjson.Page(all, key, c.Listing(), c.PageToken(), 0, c.PageSize())
	c.PassSurveys(nextToken)
	return items, nextToken, err
}

// NewestFirstKey returns a key for Page that orders by descending time.
func NewestFirstKey(at ssm.Time, id string) string {
	return fmt.Sprintf("%019d%s", math.MaxInt64-max(at.Nanos(), 0), id)
}

// PageOfRepeats is like Page, for keys that are costly or can repeat. Items with the same key
// keep their order.
func PageOfRepeats[T any](c *call.Call, all []T, key func(*T) string) (items []T, nextToken string, err error) {
	type keyed struct {
		key  string
		item *T
	}

	// Number the repeats of a key, because Page requires unique keys.
	list := make([]keyed, len(all))
	seen := map[string]int{}
	for i := range all {
		k := key(&all[i])
		list[i] = keyed{fmt.Sprintf("%s\x00%06d", k, seen[k]), &all[i]}
		seen[k]++
	}

	list, nextToken, err = Page(c, list, func(k *keyed) string { return k.key })
	for _, k := range list {
		items = append(items, *k.item)
	}
	return items, nextToken, err
}
