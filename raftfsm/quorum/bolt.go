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
