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
//
// The output goes to exactly one place: first to small, and once that is outgrown to writer, or to
// count if no blob can be created. A blob stores only the first limit bytes, so the last bytes of a
// longer stream are also kept in tail.
type capture struct {
	blobs *blob.Store
	limit int64

	mu     sync.Mutex      // guards the fields below
	done   *StreamDetail   // set by finish
	small  []byte          // the whole output, up to MaxInline bytes
	writer *blob.Writer    // set once the output outgrows small
	err    error           // blob error; output is then counted but not stored
	count  *counter        // replaces writer after an error
	whole  process.Printed // see recordKeeperTotals
	seen   int64           // bytes written
	tail   process.Buffer  // the last bytes beyond limit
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

// unstoredTail returns up to room of the last bytes that s does not store.
func (c *capture) unstoredTail(s *StreamDetail, room int) []byte {
	c.mu.Lock()
	defer c.mu.Unlock()

	room = max(0, room)
	unstored := s.Total - s.Stored
	n := min(uint64(len(c.tail.Bytes)), unstored, uint64(room))
	return c.tail.Bytes[len(c.tail.Bytes)-int(n):]
}

func (c *capture) writeLocked(b []byte) {
	switch {
	case c.writer != nil:
		_, _ = c.writer.Write(b) // Commit returns any error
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

	c.writer, c.err = c.blobs.Create(c.limit)
	if c.err != nil {
		c.writer = nil
		c.count = newCounter()
		c.count.add(small)
		return
	}

	c.writer.Pin() // until the result is acknowledged
	_, _ = c.writer.Write(small)
}

// finish closes the stream. inline is the maximum number of bytes to embed in the details.
// note is a message for the user if the output could not be stored.
func (c *capture) finish(name string, inline int) (s StreamDetail, note string) {
	c.mu.Lock()
	defer c.mu.Unlock()

	inMemory := c.writer == nil && c.count == nil
	if inMemory && len(c.small) > inline {
		c.spillLocked()
	}

	switch {
	case c.count != nil:
		s = StreamDetail{Total: c.count.total, Digest: c.count.sum()}
	case c.writer != nil:
		var ref blob.Ref
		ref, c.err = c.writer.Commit() // after an error, only the totals are kept; see below
		s = StreamDetail{Total: uint64(ref.Total), Digest: ref.TotalDigest, Stored: uint64(ref.Size), Blob: ref.Digest}
	default:
		n := uint64(len(c.small))
		s = StreamDetail{Total: n, Digest: fleet.Sum(c.small), Stored: n, Inline: c.small}
	}

	if c.whole.Total > s.Total { // a keeper truncated the output before it arrived here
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

// recordKeeperTotals gives w, if it is a capture, the size, digest and tail of a process's full output.
// A process that can outlive the agent writes to a keeper process, which passes on output only up to
// this host's limit, so the capture cannot compute them itself.
func recordKeeperTotals(w io.Writer, p process.Printed) {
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
	case c.done == nil && c.writer != nil:
		n = c.writer.ReadAt(b, off)
	case off < int64(len(c.small)):
		n = copy(b, c.small[off:])
	}
	return n, c.done != nil
}

// readableBytes returns the number of bytes that can be read now.
func (c *capture) readableBytes() int64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	switch {
	case c.done != nil:
		return int64(c.done.Stored)
	case c.writer != nil:
		return c.writer.Stored()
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
