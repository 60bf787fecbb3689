package quorum

// This file validates the B+tree of one bucket in a bbolt file, because bbolt itself crashes on a
// corrupt page. Branch pages point to further pages, and leaf pages hold the values. Each page has a
// header, then an array of fixed-size elements, and then the keys and values that the elements point
// to. bolt.go has the sizes and fields of each part.

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
)

// onElement is called for each leaf element. It must not retain key or value.
type onElement func(flags uint32, key, value []byte) error

// subtree is the place of a page in a bucket's tree.
type subtree struct {
	id     uint64 // the page's ID, or 0 if it is inline
	inline bool   // the page is stored in its bucket's value
	depth  int

	low, high []byte // all keys must be in [low, high); a nil bound is unlimited
}

// inRange reports whether a key belongs in the subtree.
func (t subtree) inRange(key []byte) bool {
	tooLow := t.low != nil && bytes.Compare(key, t.low) < 0
	tooHigh := t.high != nil && bytes.Compare(key, t.high) >= 0
	return !tooLow && !tooHigh
}

// walk reads and validates a subtree, and calls leaf for each leaf element.
func (r *boltFileReader) walk(tree subtree, leaf onElement) error {
	id := tree.id
	if tree.depth > maxBoltDepth {
		return fmt.Errorf("page %d: the tree is deeper than %d", id, maxBoltDepth)
	}
	if id < 2 || id >= r.meta.pages { // pages 0 and 1 are the meta pages
		return fmt.Errorf("page %d is out of range (the file has %d pages)", id, r.meta.pages)
	}

	head := make([]byte, pageHeader)
	if _, err := r.file.ReadAt(head, int64(id)*int64(r.meta.pageSize)); err != nil {
		return fmt.Errorf("page %d: %w", id, err)
	}
	if got := order.Uint64(head); got != id {
		return fmt.Errorf("page %d is corrupt: its header has page ID %d", id, got)
	}

	// A large page continues in the overflow pages that follow it.
	more := uint64(order.Uint32(head[pageOverflowAt:]))
	if more >= r.meta.pages-id {
		return fmt.Errorf("page %d: %d overflow pages extend past the file's %d pages", id, more, r.meta.pages)
	}
	for i := id; i <= id+more; i++ {
		if r.seen[i] {
			return fmt.Errorf("page %d is in the tree twice", i)
		}
		r.seen[i] = true
	}

	b := make([]byte, (more+1)*uint64(r.meta.pageSize))
	if _, err := r.file.ReadAt(b, int64(id)*int64(r.meta.pageSize)); err != nil {
		return fmt.Errorf("page %d: %w", id, err)
	}
	if err := r.checkPage(b, tree, leaf); err != nil {
		return fmt.Errorf("page %d: %w", id, err)
	}
	return nil
}

// boltElement is one element of a leaf or branch page.
type boltElement struct {
	position uint32 // offset of the key from the element
	keySize  uint32

	flags     uint32 // only in a leaf
	valueSize uint32 // only in a leaf
	page      uint64 // only in a branch
}

// readElement decodes an element. See elementSize for its layouts.
func readElement(b []byte, isLeaf bool) boltElement {
	if isLeaf {
		return boltElement{
			flags:     order.Uint32(b),
			position:  order.Uint32(b[4:]),
			keySize:   order.Uint32(b[8:]),
			valueSize: order.Uint32(b[12:]),
		}
	}
	return boltElement{position: order.Uint32(b), keySize: order.Uint32(b[4:]), page: order.Uint64(b[8:])}
}

// cutKeyAndValue returns the element's key and value from the start of data, or false if they do not fit.
func (e boltElement) cutKeyAndValue(data []byte) (key, value []byte, ok bool) {
	size := uint64(e.keySize) + uint64(e.valueSize)
	if size > uint64(len(data)) {
		return nil, nil, false
	}
	return data[:e.keySize], data[e.keySize:size], true
}

// readPageHeader validates the header of a leaf or branch page, and returns its type and the
// number of its elements.
func readPageHeader(b []byte, id uint64, inline bool) (isLeaf bool, count int, _ error) {
	if len(b) < pageHeader {
		return false, 0, errors.New("the header is truncated")
	}
	flags := order.Uint16(b[pageFlagsAt:])
	count = int(order.Uint16(b[pageCountAt:]))
	overflow := order.Uint32(b[pageOverflowAt:])

	isLeaf = flags == leafPage
	isBranch := flags == branchPage && !inline // an inline page is always a leaf
	switch {
	case !isLeaf && !isBranch:
		return false, 0, fmt.Errorf("invalid page type %#x", flags)
	case inline && (order.Uint64(b) != id || overflow != 0):
		return false, 0, errors.New("the header of an inline page is corrupt")
	case isBranch && count == 0:
		return false, 0, errors.New("empty branch page")
	}
	return isLeaf, count, nil
}

// checkPage validates a page and its children.
func (r *boltFileReader) checkPage(b []byte, tree subtree, leaf onElement) error {
	children, used, err := checkElements(b, tree, leaf)
	if err != nil {
		return err
	}
	if err := r.checkPageLength(len(b), used, tree.inline); err != nil {
		return err
	}

	// A child holds the keys from its own key up to that of the next child.
	for i, child := range children {
		if i+1 < len(children) {
			child.high = children[i+1].low
		}
		if err := r.walk(child, leaf); err != nil {
			return err
		}
	}
	return nil
}

// checkElements validates the elements of a page. It passes those of a leaf page to leaf, and returns
// those of a branch page as children. used is the size of the page without its padding.
//
// bbolt packs keys and values after the elements without gaps, which exposes a wrong count or position.
func checkElements(b []byte, tree subtree, leaf onElement) (children []subtree, used int, _ error) {
	isLeaf, count, err := readPageHeader(b, tree.id, tree.inline)
	if err != nil {
		return nil, 0, err
	}

	used = pageHeader + count*elementSize
	if used > len(b) {
		return nil, 0, fmt.Errorf("%d elements do not fit in the page", count)
	}

	var previous []byte
	for i := range count {
		at := pageHeader + i*elementSize
		e := readElement(b[at:at+elementSize], isLeaf)
		if keyAt := at + int(e.position); keyAt != used {
			return nil, 0, fmt.Errorf("element %d points to byte %d, not %d", i, keyAt, used)
		}
		key, value, ok := e.cutKeyAndValue(b[used:])
		if !ok {
			return nil, 0, fmt.Errorf("element %d is longer than the page", i)
		}
		used += len(key) + len(value)

		ascending := i == 0 || bytes.Compare(key, previous) > 0
		if !ascending || !tree.inRange(key) {
			return nil, 0, fmt.Errorf("key %d is out of order", i)
		}
		previous = key

		if isLeaf {
			if err := leaf(e.flags, key, value); err != nil {
				return nil, 0, err
			}
			continue
		}
		children = append(children, subtree{id: e.page, depth: tree.depth + 1, low: slices.Clone(key), high: tree.high})
	}
	return children, used, nil
}

// checkPageLength compares the length of a page with the bytes that it uses. An inline page has no
// padding, and a regular page has no unused overflow pages.
func (r *boltFileReader) checkPageLength(length, used int, inline bool) error {
	pageSize := int(r.meta.pageSize)
	needed := (used + pageSize - 1) / pageSize
	occupied := length / pageSize
	switch {
	case inline && used != length:
		return fmt.Errorf("an inline page is %d bytes long but holds %d bytes", length, used)
	case !inline && needed != occupied:
		return fmt.Errorf("%d bytes of data should not occupy %d pages of %d bytes", used, occupied, pageSize)
	}
	return nil
}
