package filecopy

// This file is the receiver's side of a connection to one sender. The receiver first requests the
// manifest, which lists the files and the checksum of each chunk. It then sends a bitmap of the chunks
// that it lacks. They arrive in the manifest's order, without names or numbers, so the receiver walks
// the manifest as it reads. It writes them to "partial files" beside their destinations.
//
// A failure of the sender or the connection is a sourceError, because another sender may succeed.

import (
	"context"
	"errors"
	"io"
	"net"
	"os"
	"runtime"
	"slices"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/wire"
)

func sendRequest(conn net.Conn, req *request) error {
	conn.SetWriteDeadline(time.Now().Add(readTimeout))
	if wire.WriteFrame(conn, wire.MustMarshal(req)) != nil {
		return sourceError{errDisconnected}
	}
	return nil
}

// fetchManifest gets the manifest, which must have the digest unless that is zero.
func fetchManifest(conn net.Conn, command fleet.CommandID, digest fleet.Digest) (*Manifest, error) {
	if err := sendRequest(conn, &request{Command: command, Manifest: true}); err != nil {
		return nil, err
	}

	n, err := readData(timedReader{conn}, maxManifest)
	if err != nil {
		return nil, sourceError{err}
	}
	b := make([]byte, n)
	if _, err := io.ReadFull(timedReader{conn}, b); err != nil {
		return nil, sourceError{err}
	}
	if !digest.IsZero() && fleet.Sum(b) != digest {
		return nil, sourceError{errMismatch}
	}

	m, err := parseManifest(b)
	if err != nil {
		return nil, err
	}
	return m, m.checkNames(runtime.GOOS)
}

// missingChunkBitmap returns a bit for each chunk that is still needed, or nil if none is.
func (d *destination) missingChunkBitmap() []byte {
	bits := make([]byte, (len(d.have)+7)/8)
	for i := range d.have {
		if !d.has(i) {
			bits[i/8] |= 1 << (i % 8)
		}
	}
	if !slices.ContainsFunc(bits, func(b byte) bool { return b != 0 }) {
		return nil
	}
	return bits
}

// fetch gets the missing chunks from one sender.
func (d *destination) fetch(ctx context.Context, conn net.Conn, command fleet.CommandID) (received int64, err error) {
	if err := sendRequest(conn, &request{Command: command, Chunks: d.missingChunkBitmap()}); err != nil {
		return 0, err
	}

	err = d.each(ctx, func(e *entry, dir *os.Root, name string) error {
		if _, contentChanges := d.partials[e]; !contentChanges {
			return nil
		}
		n, err := d.fetchFile(conn, e, dir, name)
		received += n
		return err
	})
	return received, err
}

// fetchFile writes the missing chunks of an entry to its partial file. It returns the number of
// bytes that it wrote, even after an error.
func (d *destination) fetchFile(conn net.Conn, e *entry, dir *os.Root, name string) (received int64, _ error) {
	f, err := d.openPartial(e, dir, name)
	if err != nil {
		return 0, err
	}
	defer f.Close() // for failures; the other paths close it themselves, to check the result

	// A client that collects files from a host continues without those that the host cannot read.
	// In a copy to a host, every file is required.
	isCollection := d.omitted != nil

	for c := range d.m.chunksOf(e) {
		if d.has(c.number) {
			continue
		}
		err := c.receive(timedReader{conn}, d.buffer)
		if isCollection && errors.As(err, new(omission)) {
			e.omitted = true
			d.omitted.add(err.Error())
			return received, errors.Join(f.Close(), dir.Remove(d.partialName(name)))
		}
		if err != nil {
			return received, sourceError{err}
		}

		if err := d.write(f, c); err != nil { // it takes the data from d.buffer
			return received, err
		}
		received += c.size
	}
	return received, f.Close()
}

// receive reads the chunk's record into buffer, and verifies it.
func (c chunk) receive(r io.Reader, buffer []byte) error {
	n, err := readData(r, c.size)
	if err != nil {
		return err
	}
	if _, err := io.ReadFull(r, buffer[:n]); err != nil {
		return err
	}
	if n != c.size || fleet.Sum(buffer[:n]) != c.sum {
		return errMismatch
	}
	return nil
}
