package dispatch

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"math"
	"slices"
	"sort"
	"strconv"
	"time"

	"fleet/node/peer/rpc"
)

// MaxDirect is the largest number of targets that the leader delivers to without relays.
const MaxDirect = 64

// Plan builds the relay tree for items and returns one subtree per child of the leader, laid
// out like rpc.CarryOrder.Items. It returns nil if there are at most direct items, which the
// leader delivers itself.
//
// Relays are chosen by a hash of the hour and node ID. This rotates the load and gives a
// deterministic successor for a relay that fails. They rotate hourly, not per command, so that
// later commands reuse open connections; connecting is a relay's largest cost.
func Plan(created time.Time, items []rpc.CarryItem, direct int) [][]rpc.CarryItem {
	n := len(items)
	if n <= direct {
		return nil
	}

	// Consecutive targets share a relay, so that their results share log entries.
	items = slices.SortedFunc(slices.Values(items), func(a, b rpc.CarryItem) int { return cmp.Compare(a.Index, b.Index) })

	// If items has most of the targets, split by target index. A few hosts that are left out then
	// do not move the others to new relays.
	span := n
	place := func(i int) int { return i }
	all := int(items[n-1].Index) + 1
	if leftOut := all - n; leftOut <= n/4 {
		span = all
		place = func(i int) int { return int(items[i].Index) }
	}

	// With the square root, the leader and each relay have about the same number of children.
	count := int(math.Ceil(math.Sqrt(float64(span))))
	begin := 0
	var branches [][]rpc.CarryItem
	for i := range count {
		// Each branch takes the items in an equal share of the span.
		boundary := (i + 1) * span / count
		end := sort.Search(n, func(j int) bool { return place(j) >= boundary })
		if branch := hashOrder(created, items[begin:end]); len(branch) > 0 {
			branch[0].Below = uint32(len(branch) - 1) // the first item relays to the others
			branches = append(branches, branch)
		}
		begin = end
	}
	return branches
}

// hashOrder returns items sorted by the hash of the hour and node ID.
func hashOrder(created time.Time, items []rpc.CarryItem) []rpc.CarryItem {
	hour := strconv.FormatInt(created.Unix()/3600, 10)
	type keyedItem struct {
		sum  [sha256.Size]byte
		item rpc.CarryItem
	}

	keyed := make([]keyedItem, len(items))
	for i, item := range items {
		item.Below = 0
		keyed[i] = keyedItem{sha256.Sum256([]byte(hour + string(item.Node))), item}
	}
	slices.SortFunc(keyed, func(a, b keyedItem) int { return bytes.Compare(a.sum[:], b.sum[:]) })

	order := make([]rpc.CarryItem, len(keyed))
	for i, l := range keyed {
		order[i] = l.item
	}
	return order
}
