// Package recordings keeps what was recorded of sessions: sealed on the host, for
// auditors alone, and on two voters while it happens.
//
// A host seals each piece to the auditors' keys (age) and brings it to a voter, which
// gives it to another before it says that it has it. While that takes long, what the
// session shows waits; when no voter takes it, the session ends. So whoever becomes
// root in a session can stop its recording, and with that the session, and cannot
// take back what was recorded.
//
// Voters keep the pieces of a session in a file of its own, in the order of their
// numbers, each once; a host that goes to another voter in between leaves a part on
// each, and who reads joins them. A file goes after Kept.
//
// Two voters also store a summary of each session (index.go), which hosts deliver
// through a Spool. It makes a recording findable after its command has been pruned,
// and is the only record that voters have of an emergency session.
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
	// Kept is how long a recording is kept.
	Kept = 365 * 24 * time.Hour

	maxPlain  = 128 << 10 // of one piece
	maxSealed = 192 << 10 // the same, when nothing of it could be compressed
	maxLength = 1 << 30   // of one recording
)

// seal compresses a piece and seals it to the auditors.
func seal(to []age.Recipient, plain []byte) ([]byte, error) {
	var sealed bytes.Buffer
	w, err := age.Encrypt(&sealed, to...)
	if err != nil {
		return nil, fmt.Errorf("seal the recording: %w", err)
	}
	z, _ := gzip.NewWriterLevel(w, gzip.BestSpeed) // the level exists
	if _, err := z.Write(plain); err != nil {
		return nil, fmt.Errorf("seal the recording: %w", err)
	}
	if err := errors.Join(z.Close(), w.Close()); err != nil {
		return nil, fmt.Errorf("seal the recording: %w", err)
	}
	return sealed.Bytes(), nil
}

// frameHead is what a frame has before the piece: its length and its number.
const frameHead = 8

// frame is how a piece lies in files and travels to readers: its number, then itself.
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

// Open gives the recording in clear to who holds an auditor's key. What is missing in
// the middle is an error where it is missing.
func Open(r io.Reader, keys ...age.Identity) io.Reader { return &opened{r: r, keys: keys} }

// endFrame is the number of the empty frame that ends a complete recording in a bucket.
const endFrame = math.MaxUint32

// WriteEnd marks the end of a file that holds a complete recording.
func WriteEnd(w io.Writer) error {
	return wire.WriteFrame(w, binary.BigEndian.AppendUint32(nil, endFrame))
}

// OpenFile is Open for a copy outside the fleet. Without the mark of WriteEnd, it returns an
// error after the last chunk.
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
			return 0, fleet.Errorf(fleet.Corrupt, "the end of the recording may be missing: the file is truncated, or the recording was partial")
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
		if o.plain, err = bounded.Read(z, maxPlain); err != nil {
			return 0, fmt.Errorf("decompress the recording: %w", err)
		}
	}
	n := copy(b, o.plain)
	o.plain = o.plain[n:]
	return n, nil
}
