// Package recordings stores session recordings. They are encrypted on the host for the
// auditors only, and streamed to two voters during the session.
//
// The host encrypts each chunk to the auditors' age keys and sends it to a voter, which
// replicates it to a second voter before acknowledging. Slow delivery blocks the session's
// output, and the session ends if no voter accepts a chunk. A user who gains root can
// therefore stop the recording, and with it the session, but cannot erase what was recorded.
//
// A voter stores each session in one file, with the chunks in order and without duplicates. If
// a host switches voters, each has part of the recording, and readers merge the parts. Files
// are deleted after Retention.
//
// Two voters also store a summary of each session (index.go), which hosts deliver through a
// Spool. It makes a recording findable after its command has been pruned, and is the only
// record that voters have of an emergency session.
package recordings

import (
	"bytes"
	"compress/gzip"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math"
	"time"

	"filippo.io/age"

	"fleet/node/fleet"
	"fleet/node/lib/bounded"
	"fleet/node/lib/wire"
)

const (
	// Retention is how long a recording is kept.
	Retention = 365 * 24 * time.Hour

	maxPlain  = 128 << 10 // plaintext bytes per chunk
	maxSealed = 192 << 10 // encrypted bytes per chunk, even if it is incompressible
	maxLength = 1 << 30   // bytes per recording
)

// seal compresses a chunk and encrypts it to the auditors.
func seal(to []age.Recipient, plain []byte) ([]byte, error) {
	var sealed bytes.Buffer
	w, err := age.Encrypt(&sealed, to...)
	if err != nil {
		return nil, fmt.Errorf("encrypt the recording: %w", err)
	}

	z, _ := gzip.NewWriterLevel(w, gzip.BestSpeed) // the level is valid
	if _, err := z.Write(plain); err != nil {
		return nil, fmt.Errorf("encrypt the recording: %w", err)
	}
	if err := errors.Join(z.Close(), w.Close()); err != nil {
		return nil, fmt.Errorf("encrypt the recording: %w", err)
	}
	return sealed.Bytes(), nil
}

// frameHead is the size of a frame's header: the length and the chunk number.
const frameHead = 8

// frame encodes a chunk for storage and transfer: its number, then its data.
func frame(n uint32, sealed []byte) []byte {
	return append(binary.BigEndian.AppendUint32(nil, n), sealed...)
}

// next reads a frame.
func next(r io.Reader) (n uint32, sealed []byte, err error) {
	b, err := wire.ReadFrame(r, maxSealed+4)
	if err != nil {
		return 0, nil, err
	}
	if len(b) < 4 {
		return 0, nil, fleet.Errorf(fleet.Corrupt, "a chunk of the recording has no sequence number")
	}
	return binary.BigEndian.Uint32(b), b[4:], nil
}

// Open decrypts a recording with an auditor's key. Reading fails when it reaches a missing chunk.
func Open(r io.Reader, keys ...age.Identity) io.Reader { return &opened{r: r, keys: keys} }

// endFrame is the number of the empty frame that ends a complete recording in a bucket.
const endFrame = math.MaxUint32

// WriteEnd marks the end of a file that holds a complete recording.
func WriteEnd(w io.Writer) error {
	return wire.WriteFrame(w, binary.BigEndian.AppendUint32(nil, endFrame))
}

// OpenFile is like Open, for a recording stored outside the fleet. If the end marker from
// WriteEnd is missing, the reader returns an error after the last chunk.
func OpenFile(r io.Reader, keys ...age.Identity) io.Reader {
	return &opened{r: r, keys: keys, needsEnd: true}
}

type opened struct {
	needsEnd bool

	r     io.Reader
	keys  []age.Identity
	n     uint32
	plain []byte
}

func (o *opened) Read(b []byte) (int, error) {
	for len(o.plain) == 0 {
		n, sealed, err := next(o.r)
		switch {
		case o.needsEnd && (errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF)):
			return 0, fleet.Errorf(fleet.Corrupt,
				"the end of the recording may be missing: the file is truncated, or the recording was partial")
		case err != nil:
			return 0, err
		case o.needsEnd && n == endFrame:
			o.needsEnd = false
			continue
		case n != o.n:
			return 0, fleet.Errorf(fleet.Corrupt, "the recording has a gap: chunks %d to %d are missing", o.n, n-1)
		}
		o.n++

		plain, err := age.Decrypt(bytes.NewReader(sealed), o.keys...)
		if err != nil {
			return 0, fmt.Errorf("decrypt the recording: %w", err)
		}
		z, err := gzip.NewReader(plain)
		if err != nil {
			return 0, fmt.Errorf("decompress the recording: %w", err)
		}
		o.plain, err = bounded.Read(z, maxPlain)
		if err != nil {
			return 0, fmt.Errorf("decompress the recording: %w", err)
		}
	}

	n := copy(b, o.plain)
	o.plain = o.plain[n:]
	return n, nil
}
