package journal

import (
	"encoding/binary"
	"fmt"
	"hash/crc32"

	"fleet/node/fleet"
	"fleet/node/lib/wire"
)

// After the header line, a journal file is a sequence of frames. Each holds one record:
//
//	length of the body (4 bytes) | CRC32C of the body (4 bytes) | body (msgpack)
//
// A crash can damage the frames that were not synced yet. Such a torn write is safe to discard.
// Discarding a synced frame could make a command run twice. To tell the two cases apart, each record
// stores how much of the file had been synced when the record was written.

// header is the first line of the file and identifies the format version.
const header = "fleet journal v1\n"

// Frame sizes, in bytes. An accepted record holds at most a 64 KiB document and 192 KiB of
// parameters. A finished record holds at most 64 KiB of details.
const (
	frameHead = 8
	maxFrame  = 512 << 10
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// kind is the record type. The values are stored on disk, so only append new ones.
type kind uint8

const (
	kindMarks        kind = 1 // the journal's start time and compaction watermark
	kindAccepted     kind = 2
	kindStarted      kind = 3
	kindSpawned      kind = 4
	kindFinished     kind = 5
	kindAcknowledged kind = 6
	kindRefused      kind = 7 // accepted and finished in one: nothing runs
	kindCancelled    kind = 8 // no further step may start
)

// durableKinds are synced before the call that writes them returns.
var durableKinds = map[kind]bool{
	kindMarks:     true,
	kindAccepted:  true,
	kindStarted:   true,
	kindFinished:  true,
	kindRefused:   true,
	kindCancelled: true,
}

// record is one frame's body. Which parts are set depends on the kind.
type record struct {
	Kind    kind            `msgpack:"k"`
	Durable int64           `msgpack:"d"` // durable file size when this record was written
	Command fleet.CommandID `msgpack:"c,omitempty"`
	Attempt uint32          `msgpack:"a,omitempty"`
	At      int64           `msgpack:"t,omitempty"`

	Origin  int64 `msgpack:"o,omitempty"` // the journal's start time
	Expired int64 `msgpack:"e,omitempty"` // the compaction watermark: the latest expiry of any dropped entry

	Accepted *accepted `msgpack:"w,omitempty"`
	Spawned  *Spawned  `msgpack:"s,omitempty"`
	Finished *finished `msgpack:"f,omitempty"`
	Index    uint64    `msgpack:"i,omitempty"` // log index of an acknowledgement
	Cancel   []byte    `msgpack:"x,omitempty"` // signed
	StartBy  int64     `msgpack:"b,omitempty"` // restart deadline, for kindStarted
}

type accepted struct {
	Ticket       []byte `msgpack:"t"`
	Index        uint32 `msgpack:"i"`
	DocumentName string `msgpack:"n"`
	Document     []byte `msgpack:"d,omitempty"`
	Parameters   []byte `msgpack:"p,omitempty"`
	Created      int64  `msgpack:"c"`
	Expires      int64  `msgpack:"e"`
	By           string `msgpack:"v,omitempty"` // the voter that canceled the command before delivery
}

type finished struct {
	Result []byte         `msgpack:"r"`
	Detail []byte         `msgpack:"d,omitempty"`
	Blobs  []fleet.Digest `msgpack:"b,omitempty"`
}

func acceptedRecord(a Accepted) *accepted {
	return &accepted{
		Ticket:       a.Ticket,
		Index:        a.Index,
		DocumentName: a.DocumentName,
		Document:     a.Document,
		Parameters:   a.Parameters,
		Created:      a.Created,
		Expires:      a.Expires,
		By:           string(a.By),
	}
}

func finishedRecord(f Finished) *finished {
	return &finished{Result: f.Result, Detail: f.Detail, Blobs: f.Blobs}
}

// withKey returns a copy of r with its key set to k.
func (r record) withKey(k Key) record {
	r.Command, r.Attempt = k.Command, k.Attempt
	return r
}

func (r record) key() Key { return Key{r.Command, r.Attempt} }

// encode returns the framed encoding of r.
func encode(r record) []byte { return frameOf(wire.MustMarshal(&r)) }

func frameOf(body []byte) []byte {
	frame := make([]byte, frameHead, frameHead+len(body))
	binary.BigEndian.PutUint32(frame, uint32(len(body)))
	binary.BigEndian.PutUint32(frame[4:], crc32.Checksum(body, castagnoli))
	return append(frame, body...)
}

// validBodySize reports whether the frame at the front of b can have a body of size bytes.
func validBodySize(size uint32, b []byte) bool {
	return size != 0 && size <= maxFrame-frameHead && int(size) <= len(b)-frameHead
}

// decode reads the frame at the front of b; n is its length.
func decode(b []byte) (r record, n int, err error) {
	if len(b) < frameHead {
		return r, 0, fmt.Errorf("truncated frame header (%d bytes)", len(b))
	}
	size := binary.BigEndian.Uint32(b)
	if !validBodySize(size, b) {
		return r, 0, fmt.Errorf("invalid frame length %d with %d bytes remaining", size, len(b)-frameHead)
	}

	body := b[frameHead : frameHead+int(size)]
	if crc32.Checksum(body, castagnoli) != binary.BigEndian.Uint32(b[4:]) {
		return r, 0, fmt.Errorf("checksum mismatch in a frame of %d bytes", size)
	}
	if err := wire.UnmarshalStrict(body, &r); err != nil {
		return r, 0, err
	}
	return r, frameHead + int(size), nil
}
