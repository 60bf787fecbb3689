package quorum

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/fnv"
	"io"
	"math/bits"
	"os"
	"slices"
)

// bbolt memory-maps its file and trusts the contents. It treats an empty file as a new store,
// crashes on a corrupt page or a truncated file, and silently falls back to the older meta
// page if the newer one is invalid. checkBolt therefore validates the file before bbolt opens
// it.
//
// The file is an array of pages. The first two are meta pages, and the newer of them points to the
// root bucket, whose values are the other buckets. Each bucket is a B+tree: branch pages point to
// further pages, and leaf pages hold the values. Both kinds have this layout:
//
//	header | element 0 | element 1 | ... | key 0 | value 0 | key 1 | value 1 | ...
//
// An element has a fixed size, and gives the position and size of its key and value.

// Layout of a bbolt file, version 2. Numbers are in the host's byte order.
const (
	boltMagic   = 0xED0CDAED
	boltVersion = 2

	pageHeader  = 16 // id u64, flags u16, count u16, overflow u32
	elementSize = 16 // leaf: flags, position, key size, value size, u32 each; branch: position, key size u32, page u64
	metaSize    = 64 // magic, version, page size, flags u32; root page, sequence, free list, pages, commit, checksum u64

	// Offsets in a page header, which starts with the page's ID.
	pageFlagsAt    = 8
	pageCountAt    = 10
	pageOverflowAt = 12

	branchPage = 0x01
	leafPage   = 0x02
	metaPage   = 0x04

	bucketElement = 0x01 // flags a leaf element whose value is a bucket

	bucketHeader = 16 // root page (0 for an inline bucket), sequence, u64 each
	noFreelist   = 1<<64 - 1
	minPageSize  = 512
	maxPageSize  = 64 << 10
	maxBoltDepth = 16
	maxBoltBytes = 1 << 40
)

var order = binary.NativeEndian

// boltBuckets lists the buckets that raft-boltdb creates.
var boltBuckets = []string{"conf", "logs"}

type boltMeta struct {
	pageSize uint32
	root     uint64 // page of the root bucket
	freelist uint64
	pages    uint64 // number of pages in use
	commit   uint64 // transaction ID
}

// boltFileReader walks one file.
type boltFileReader struct {
	file io.ReaderAt
	meta boltMeta
	seen []bool // pages that are part of the tree
}

// checkBolt validates the structure of a raft.db, which must not be in use.
func checkBolt(path string) (err error) {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, f.Close()) }()

	info, err := f.Stat()
	if err != nil {
		return err
	}
	if err := checkBoltData(f, info.Size()); err != nil {
		return fmt.Errorf("%s: %w", path, err)
	}
	return nil
}

func checkBoltData(f io.ReaderAt, size int64) error {
	if size == 0 {
		return errors.New("the file is empty")
	}
	if size > maxBoltBytes {
		return fmt.Errorf("the file is too large (%d bytes)", size)
	}

	first, err := readMeta(f, 0, 0)
	if err != nil {
		return err
	}
	second, err := readMeta(f, int64(first.pageSize), 1)
	if err != nil {
		return err
	}
	if first.pageSize != second.pageSize {
		return errors.New("the two meta pages have different page sizes")
	}

	// Commits alternate between the two meta pages.
	r := &boltFileReader{file: f, meta: first}
	if second.commit > first.commit {
		r.meta = second
	}
	alternate := first.commit%2 == 0 && second.commit%2 == 1
	distance := max(first.commit, second.commit) - min(first.commit, second.commit)
	if !alternate || distance != 1 {
		return fmt.Errorf("the meta pages have inconsistent transaction IDs %d and %d: a commit was lost", first.commit, second.commit)
	}
	if r.meta.freelist != noFreelist {
		return errors.New("the file has a free list, which this release does not write")
	}
	if r.meta.pages > uint64(size)/uint64(r.meta.pageSize) {
		return fmt.Errorf("the file is truncated: %d bytes, expected %d pages of %d bytes", size, r.meta.pages, r.meta.pageSize)
	}

	r.seen = make([]bool, r.meta.pages)
	return r.checkRootBucket()
}

// checkRootBucket validates the root bucket, which must hold exactly boltBuckets, and each of those.
func (r *boltFileReader) checkRootBucket() error {
	buckets := map[string][]byte{}
	collect := func(flags uint32, key, value []byte) error {
		if flags != bucketElement {
			return fmt.Errorf("root key %.20q is not a bucket", key)
		}
		buckets[string(key)] = bytes.Clone(value)
		return nil
	}
	if err := r.walk(subtree{id: r.meta.root}, collect); err != nil {
		return err
	}

	if len(buckets) != len(boltBuckets) {
		return fmt.Errorf("found %d buckets, expected %d", len(buckets), len(boltBuckets))
	}
	for _, name := range boltBuckets {
		value, ok := buckets[name]
		if !ok {
			return fmt.Errorf("the bucket %s is missing", name)
		}
		if err := r.checkBucket(value); err != nil {
			return fmt.Errorf("bucket %s: %w", name, err)
		}
	}
	return nil
}

// readMeta reads and validates the meta page at a file offset. See metaSize for its layout.
func readMeta(f io.ReaderAt, at int64, id uint64) (boltMeta, error) {
	b := make([]byte, pageHeader+metaSize)
	if _, err := f.ReadAt(b, at); err != nil {
		return boltMeta{}, fmt.Errorf("meta page %d: %w", id, err)
	}

	m := b[pageHeader:]
	meta := boltMeta{
		pageSize: order.Uint32(m[8:]),
		root:     order.Uint64(m[16:]),
		freelist: order.Uint64(m[32:]),
		pages:    order.Uint64(m[40:]),
		commit:   order.Uint64(m[48:]),
	}

	pageID, pageFlags := order.Uint64(b), order.Uint16(b[pageFlagsAt:])
	magic, version := order.Uint32(m), order.Uint32(m[4:])
	const checksumAt = metaSize - 8
	powerOfTwo := bits.OnesCount32(meta.pageSize) == 1
	switch {
	case magic != boltMagic || version != boltVersion:
		return meta, fmt.Errorf("meta page %d is not in bbolt format version %d", id, boltVersion)
	case order.Uint64(m[checksumAt:]) != metaSum(m[:checksumAt]):
		return meta, fmt.Errorf("meta page %d is corrupt", id)
	case pageID != id || pageFlags != metaPage:
		return meta, fmt.Errorf("the header of meta page %d is corrupt", id)
	case meta.pageSize < minPageSize || meta.pageSize > maxPageSize || !powerOfTwo:
		return meta, fmt.Errorf("meta page %d: invalid page size %d", id, meta.pageSize)
	}
	return meta, nil
}

func metaSum(b []byte) uint64 {
	sum := fnv.New64a()
	_, _ = sum.Write(b) // never fails
	return sum.Sum64()
}

// checkBucket validates a bucket, given its value in the root bucket.
func (r *boltFileReader) checkBucket(value []byte) error {
	if len(value) < bucketHeader {
		return errors.New("the header is truncated")
	}

	root := order.Uint64(value)
	if root != 0 {
		if len(value) != bucketHeader {
			return errors.New("the header is too long")
		}
		return r.walk(subtree{id: root}, checkPlainElement)
	}
	return r.checkPage(value[bucketHeader:], subtree{inline: true}, checkPlainElement) // small buckets are stored inline
}

// checkPlainElement rejects an element with flags. Only the root bucket may contain other buckets.
func checkPlainElement(flags uint32, _, _ []byte) error {
	if flags != 0 {
		return errors.New("an element has unexpected flags")
	}
	return nil
}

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
