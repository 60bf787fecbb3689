package raftfsm

// This file reads and writes the binary format of a snapshot of the replicated state.

import (
	"bufio"
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"hash"
	"hash/crc32"
	"io"

	"fleet/node/fleet"
	"fleet/node/lib/wire"
)

// A snapshot is a header (8 magic bytes and a version byte) followed by frames of {u32 length,
// u32 CRC-32C of the body, body}. A body is msgpack {table, row}. Tables are ordered as in the
// tables variable, and rows by ID. The last frame is the trailer, {number of preceding frames,
// SHA-256 of all preceding bytes}, so corruption of any byte is detected.
const (
	magic           = "FLEETFSM"
	snapshotVersion = 1

	// frameHeadSize is the size of a frame's length and checksum.
	frameHeadSize = 8

	// maxFrame bounds a reader's allocation for one row. A command row holds its target IDs, at 21
	// bytes each.
	maxFrame = 16 << 20
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

type frame struct {
	Table string `msgpack:"t"`
	Row   []byte `msgpack:"r"`
}

type trailer struct {
	Frames uint64       `msgpack:"n"`
	Digest fleet.Digest `msgpack:"d"`
}

// frameEncoder encodes the bodies of frames. It reuses its buffers, because each voter hashes its
// whole state every minute. The zero value is ready to use.
type frameEncoder struct {
	rows, frames wire.Encoder
	frame        frame
}

// body returns a row's frame body, which is valid until the next call.
func (e *frameEncoder) body(table string, row any) []byte {
	e.frame = frame{Table: table, Row: e.rows.MustEncode(row)}
	return e.frames.MustEncode(&e.frame)
}

// writeSnapshot writes the header, the rows from emitRows, and the trailer.
func writeSnapshot(to io.Writer, emitRows func(emitFunc) error) error {
	buffered := bufio.NewWriterSize(to, 1<<16)
	w := &frameWriter{w: buffered, sum: sha256.New()}
	if err := w.write(append([]byte(magic), snapshotVersion)); err != nil {
		return err
	}
	if err := emitRows(w.writeFrame); err != nil {
		return err
	}

	end := &trailer{Frames: w.frames, Digest: fleet.Digest(w.sum.Sum(nil))}
	if err := w.writeFrame(tableEnd, end); err != nil {
		return err
	}
	return buffered.Flush()
}

type frameWriter struct {
	w       io.Writer
	encoder frameEncoder
	sum     hash.Hash
	frames  uint64
}

func (w *frameWriter) write(b []byte) error {
	w.sum.Write(b)
	_, err := w.w.Write(b)
	return err
}

func (w *frameWriter) writeFrame(table string, row any) error {
	return w.writeBody(w.encoder.body(table, row))
}

func (w *frameWriter) writeBody(body []byte) error {
	if len(body) > maxFrame {
		return fmt.Errorf("a row of %d bytes is over the limit of %d", len(body), maxFrame)
	}

	w.frames++
	head := binary.BigEndian.AppendUint32(nil, uint32(len(body)))
	head = binary.BigEndian.AppendUint32(head, crc32.Checksum(body, castagnoli))
	if err := w.write(head); err != nil {
		return err
	}
	return w.write(body)
}

type frameReader struct {
	r      io.Reader
	sum    hash.Hash
	frames uint64
}

func (r *frameReader) read(n int) ([]byte, error) {
	// Grow the buffer as data arrives instead of trusting the declared length.
	var b bytes.Buffer
	if _, err := io.CopyN(&b, r.r, int64(n)); err != nil {
		if errors.Is(err, io.EOF) {
			err = io.ErrUnexpectedEOF
		}
		return nil, err
	}
	return b.Bytes(), nil
}

// next reads one frame, and also returns the digest of all bytes before it.
func (r *frameReader) next() (f frame, digest fleet.Digest, err error) {
	digest = fleet.Digest(r.sum.Sum(nil))
	head, err := r.read(frameHeadSize)
	if err != nil {
		return f, digest, err
	}
	n := binary.BigEndian.Uint32(head)
	if n > maxFrame {
		return f, digest, fmt.Errorf("a frame of %d bytes is over the limit of %d", n, maxFrame)
	}

	body, err := r.read(int(n))
	if err != nil {
		return f, digest, err
	}
	if crc32.Checksum(body, castagnoli) != binary.BigEndian.Uint32(head[4:]) {
		return f, digest, errors.New("frame checksum mismatch")
	}
	if err := wire.UnmarshalStrict(body, &f); err != nil {
		return f, digest, err
	}

	r.sum.Write(head)
	r.sum.Write(body)
	return f, digest, nil
}
