package inventorydb

// A vulnerable package can be on thousands of hosts, so CVE matching keeps its hosts in a bit set.
// All sets of one query have the same length: see exposure.newSet.

import (
	"iter"
	"math/bits"
	"slices"
)

// hostSet has a bit for each index of exposure.hosts.
type hostSet []uint64

func (s hostSet) add(i int) { s[i/64] |= 1 << (i % 64) }

func (s hostSet) drop(i int) { s[i/64] &^= 1 << (i % 64) }

func (s hostSet) include(o hostSet) {
	for i := range o {
		s[i] |= o[i]
	}
}

func (s hostSet) remove(o hostSet) {
	for i := range o {
		s[i] &^= o[i]
	}
}

// split returns the hosts that are in o, and the others. o can be nil.
func (s hostSet) split(o hostSet) (in, out hostSet) {
	in, out = make(hostSet, len(s)), slices.Clone(s)
	for i := range o {
		in[i], out[i] = s[i]&o[i], s[i]&^o[i]
	}
	return in, out
}

func (s hostSet) count() (n int) {
	for _, word := range s {
		n += bits.OnesCount64(word)
	}
	return n
}

// all yields the indexes of the hosts in ascending order.
func (s hostSet) all() iter.Seq[int] {
	return func(yield func(int) bool) {
		for i, word := range s {
			for ; word != 0; word &= word - 1 { // clears the lowest set bit
				if !yield(i*64 + bits.TrailingZeros64(word)) {
					return
				}
			}
		}
	}
}
