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
// For example, 100 targets form 10 branches of 10. The leader sends each branch to its first host,
// the relay, which passes the command on to the other nine.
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

	// The items are placed in a row of slots, and each branch takes an equal share of that row.
	// If most of the command's targets are present, an item's slot is its target index, so that a few
	// missing hosts leave gaps instead of moving the others to new relays. With many gaps, the branches
	// would be uneven, so the items then take consecutive slots.
	slots := n
	slotOf := func(i int) int { return i }
	targets := int(items[n-1].Index) + 1
	if missing := targets - n; missing <= n/4 {
		slots = targets
		slotOf = func(i int) int { return int(items[i].Index) }
	}

	// With the square root, the leader and each relay have about the same number of children.
	branchCount := int(math.Ceil(math.Sqrt(float64(slots))))
	begin := 0
	var branches [][]rpc.CarryItem
	for i := range branchCount {
		endSlot := (i + 1) * slots / branchCount
		end := sort.Search(n, func(j int) bool { return slotOf(j) >= endSlot })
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
