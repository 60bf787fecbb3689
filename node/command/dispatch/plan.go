package dispatch

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"math"
	"slices"
	"strconv"
	"time"

	"fleet/node/peer/rpc"
)

// MaxDirect is up to how many targets the leader delivers itself.
const MaxDirect = 64

// Plan makes the tree by which a command reaches items: the subtrees of the
// leader's children, each in the form of an order. Nil for at most direct items,
// which the leader delivers itself.
//
// Who carries is drawn anew for the commands of each hour, by the hash of hour and
// node: the work goes round, and the next in the order, who takes over from one
// that fails, is known to all. Not for each command: the second one for the same
// hosts finds their connections open, and to make those costs more than all else
// that a relay does.
func Plan(created time.Time, items []rpc.CarryItem, direct int) [][]rpc.CarryItem {
	n := len(items)
	if n <= direct {
		return nil
	}
	// Consecutive targets share a relay, so that their results share log entries.
	items = slices.SortedFunc(slices.Values(items), func(a, b rpc.CarryItem) int { return cmp.Compare(a.Index, b.Index) })
	branches := make([][]rpc.CarryItem, int(math.Ceil(math.Sqrt(float64(n)))))
	for i := range branches {
		b := drawn(created, items[i*n/len(branches):(i+1)*n/len(branches)])
		b[0].Below, branches[i] = uint32(len(b)-1), b
	}
	return branches
}

// drawn is the items in the order of the hash of hour and node.
func drawn(created time.Time, items []rpc.CarryItem) []rpc.CarryItem {
	hour := strconv.FormatInt(created.Unix()/3600, 10)
	type lot struct {
		sum  [sha256.Size]byte
		item rpc.CarryItem
	}
	lots := make([]lot, len(items))
	for i, item := range items {
		item.Below = 0
		lots[i] = lot{sha256.Sum256([]byte(hour + string(item.Node))), item}
	}
	slices.SortFunc(lots, func(a, b lot) int { return bytes.Compare(a.sum[:], b.sum[:]) })
	order := make([]rpc.CarryItem, len(lots))
	for i, l := range lots {
		order[i] = l.item
	}
	return order
}
