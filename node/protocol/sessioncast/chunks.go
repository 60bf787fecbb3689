package sessioncast

import (
	"bytes"
	"compress/gzip"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math"

	"filippo.io/age"

	"fleet/node/fleet"
	"fleet/node/lib/bounded"
	"fleet/node/lib/wire"
)

// Limits of a chunk.
const (
	MaxPlain  = 128 << 10 // plaintext bytes per chunk
	MaxSealed = 192 << 10 // encrypted bytes per chunk, even if it is incompressible
)

// Seal compresses a chunk and encrypts it to the auditors.
func Seal(to []age.Recipient, plain []byte) ([]byte, error) {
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

// FrameHead is the size of a frame's header: the length and the chunk number.
const FrameHead = 8

// Frame encodes a chunk for storage and transfer: its number, then its data.
func Frame(n uint32, sealed []byte) []byte {
	return append(binary.BigEndian.AppendUint32(nil, n), sealed...)
}

// ReadFrame reads a frame.
func ReadFrame(r io.Reader) (n uint32, sealed []byte, err error) {
	b, err := wire.ReadFrame(r, MaxSealed+4)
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

// opened reads the plaintext of a recording, one chunk at a time.
type opened struct {
	needsEnd bool // the marker from WriteEnd is required, and has not been read yet

	r     io.Reader
	keys  []age.Identity
	n     uint32 // the number of the next chunk
	plain []byte // the unread rest of the current chunk
}

func (o *opened) Read(b []byte) (int, error) {
	for len(o.plain) == 0 {
		n, sealed, err := ReadFrame(o.r)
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
		o.plain, err = bounded.Read(z, MaxPlain)
		if err != nil {
			return 0, fmt.Errorf("decompress the recording: %w", err)
		}
	}

	n := copy(b, o.plain)
	o.plain = o.plain[n:]
	return n, nil
}
