package filecopy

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
		if _, changes := d.partials[e]; !changes {
			return nil
		}
		f, err := d.openPartial(e, dir, name)
		if err != nil {
			return err
		}
		defer f.Close()

		for c := range d.m.chunksOf(e) {
			if d.has(c.number) {
				continue
			}
			err := c.receive(timedReader{conn}, d.buffer)
			if d.omitted != nil && errors.As(err, new(omission)) {
				// A collection continues without a file that the host cannot read.
				e.omitted = true
				d.omitted.add(err.Error())
				return errors.Join(f.Close(), dir.Remove(d.partialName(name)))
			}
			if err != nil {
				return sourceError{err}
			}

			if err := d.write(f, c); err != nil {
				return err
			}
			received += c.size
		}
		return f.Close()
	})
	return received, err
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
