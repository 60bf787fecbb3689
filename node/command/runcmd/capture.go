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

// capture takes one output of a step. A short one stays in memory, a long one
// goes to a blob as it comes. Writing to it never fails and never waits for
// more than the disk: a command is not to notice that it is watched. What is
// kept can be read while it comes (live.go).
type capture struct {
	blobs *blob.Store
	limit int64

	mu    sync.Mutex // guards what follows
	done  *StreamDetail
	small []byte          // all of it, while w is nil
	w     *blob.Writer    // from the byte on that does not fit in small
	err   error           // of the blob; then nothing is kept, but all is counted
	count *counter        // stands in for w after err
	whole process.Printed // what was printed, when less of it came here
}

func newCapture(blobs *blob.Store, limit int64) *capture { return &capture{blobs: blobs, limit: limit} }

func (c *capture) Write(b []byte) (int, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.takeLocked(b)
	return len(b), nil
}

func (c *capture) takeLocked(b []byte) {
	switch {
	case c.w != nil:
		_, _ = c.w.Write(b) // reports at Commit
	case c.count != nil:
		c.count.add(b)
	case len(c.small)+len(b) <= MaxInline:
		c.small = append(c.small, b...)
	default:
		c.spillLocked()
		c.takeLocked(b)
	}
}

// spillLocked moves what came so far out of memory.
func (c *capture) spillLocked() {
	small := c.small
	c.small = nil
	if c.w, c.err = c.blobs.Create(c.limit); c.err != nil {
		c.w, c.count = nil, newCounter()
		c.count.add(small)
		return
	}
	c.w.Pin() // until the quorum has it
	_, _ = c.w.Write(small)
}

// finish ends the output. inline is how much may stand in the details; note
// says what was not kept, for a person.
func (c *capture) finish(name string, inline int) (s StreamDetail, note string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	defer func() { c.done = &s }()
	if c.w == nil && c.count == nil && len(c.small) > inline {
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
		s.Total, s.Digest = c.whole.Total, c.whole.Digest
	}
	if c.err != nil {
		s.Stored, s.Blob = 0, fleet.Digest{}
		note = fmt.Sprintf("%s was not kept: %v", name, c.err)
	}
	return s, note
}

// printed tells an output what a keeper saw of it, which kept no more than this
// host keeps.
func printed(w io.Writer, p process.Printed) {
	if c, ok := w.(*capture); ok {
		c.whole = p
	}
}

// readAt reads what is kept so far, from an offset on; ended is whether that is
// all that there will be.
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

// kept is how many bytes can be read now.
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

// counter counts and hashes output that cannot be kept.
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
