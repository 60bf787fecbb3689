package runcmd

import (
	"crypto/sha256"
	"fmt"
	"hash"
	"io"
	"sync"

	"fleet/node/fleet"
	"fleet/node/system/blob"
	"fleet/node/system/process"
)

// capture collects one output stream of a step. Short output stays in memory; long output is
// streamed to a blob. Writes never fail and block only on the disk, so readers cannot affect
// the command. Stored output can be read while the step runs (live.go).
type capture struct {
	blobs *blob.Store
	limit int64

	mu    sync.Mutex // guards the fields below
	done  *StreamDetail
	small []byte          // the whole output, while w is nil
	w     *blob.Writer    // set once the output outgrows small
	err   error           // blob error; output is then counted but not stored
	count *counter        // replaces w after an error
	whole process.Printed // size and digest of the full output, if a keeper truncated it
	seen  int64           // bytes written
	tail  process.Buffer  // the last bytes beyond limit
}

func newCapture(blobs *blob.Store, limit int64) *capture {
	return &capture{blobs: blobs, limit: limit, tail: process.Buffer{Limit: process.MaxTail, Tail: true}}
}

func (c *capture) Write(b []byte) (int, error) {
	c.mu.Lock()
	defer c.mu.Unlock()

	c.writeLocked(b)
	c.seen += int64(len(b))
	if c.seen > c.limit {
		_, _ = c.tail.Write(b) // it never fails
	}
	return len(b), nil
}

// end returns up to room of the last bytes that s does not store.
func (c *capture) end(s *StreamDetail, room int) []byte {
	c.mu.Lock()
	defer c.mu.Unlock()
	n := min(uint64(len(c.tail.Bytes)), s.Total-s.Stored, uint64(max(0, room)))
	return c.tail.Bytes[len(c.tail.Bytes)-int(n):]
}

func (c *capture) writeLocked(b []byte) {
	switch {
	case c.w != nil:
		_, _ = c.w.Write(b) // Commit returns any error
	case c.count != nil:
		c.count.add(b)
	case len(c.small)+len(b) <= MaxInline:
		c.small = append(c.small, b...)
	default:
		c.spillLocked()
		c.writeLocked(b)
	}
}

// spillLocked moves the buffered output to a blob.
func (c *capture) spillLocked() {
	small := c.small
	c.small = nil

	c.w, c.err = c.blobs.Create(c.limit)
	if c.err != nil {
		c.w = nil
		c.count = newCounter()
		c.count.add(small)
		return
	}

	c.w.Pin() // until the result is acknowledged
	_, _ = c.w.Write(small)
}

// finish closes the stream. inline is the maximum number of bytes to embed in the details.
// note is a message for the user if the output could not be stored.
func (c *capture) finish(name string, inline int) (s StreamDetail, note string) {
	c.mu.Lock()
	defer c.mu.Unlock()

	inMemory := c.w == nil && c.count == nil
	if inMemory && len(c.small) > inline {
		c.spillLocked()
	}

	switch {
	case c.count != nil:
		s = StreamDetail{Total: c.count.total, Digest: c.count.sum()}
	case c.w != nil:
		var ref blob.Ref
		ref, c.err = c.w.Commit()
		s = StreamDetail{Total: uint64(ref.Total), Digest: ref.TotalDigest, Stored: uint64(ref.Size), Blob: ref.Digest}
	default:
		n := uint64(len(c.small))
		s = StreamDetail{Total: n, Digest: fleet.Sum(c.small), Stored: n, Inline: c.small}
	}

	if c.whole.Total > s.Total {
		s.Total = c.whole.Total
		s.Digest = c.whole.Digest
	}
	if c.err != nil {
		s.Stored = 0
		s.Blob = fleet.Digest{}
		note = fmt.Sprintf("%s could not be stored: %v", name, c.err)
	}
	c.done = &s
	return s, note
}

// printed records the size and digest of the full output as seen by a keeper, which stores
// only up to this host's output limit.
func printed(w io.Writer, p process.Printed) {
	if c, ok := w.(*capture); ok {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.whole = p
		_, _ = c.tail.Write([]byte(p.Tail)) // it never fails
	}
}

// readAt reads the stored output at off. ended reports whether the stream is complete.
func (c *capture) readAt(b []byte, off int64) (n int, ended bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	switch {
	case c.done != nil && !c.done.Blob.IsZero():
		n = c.blobs.ReadAt(c.done.Blob, b, off)
	case c.done == nil && c.w != nil:
		n = c.w.ReadAt(b, off)
	case off < int64(len(c.small)):
		n = copy(b, c.small[off:])
	}
	return n, c.done != nil
}

// kept returns the number of bytes that can be read now.
func (c *capture) kept() int64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	switch {
	case c.done != nil:
		return int64(c.done.Stored)
	case c.w != nil:
		return c.w.Stored()
	}
	return int64(len(c.small))
}

// counter counts and hashes output that cannot be stored.
type counter struct {
	hash  hash.Hash
	total uint64
}

func newCounter() *counter { return &counter{hash: sha256.New()} }

func (c *counter) add(b []byte) {
	_, _ = c.hash.Write(b) // a hash never fails
	c.total += uint64(len(b))
}

func (c *counter) sum() fleet.Digest { return fleet.Digest(c.hash.Sum(nil)) }
