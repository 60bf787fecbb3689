package journal

import (
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"slices"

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

// looksLikeFrame is a cheap check before decode. It looks for a plausible length and a map
// whose first key is "k".
func looksLikeFrame(b []byte) bool {
	if len(b) < frameHead+4 {
		return false
	}
	if !validBodySize(binary.BigEndian.Uint32(b), b) {
		return false
	}

	const (
		fixmap        = 0x80 // msgpack map, with the number of keys in the low four bits
		oneByteString = 0xa1
	)
	body := b[frameHead:]
	return body[0]&0xf0 == fixmap && body[1] == oneByteString && body[2] == 'k'
}

// replay applies a whole file and returns the length of its valid prefix. Unless the remainder
// is a torn write, it returns an error of kind Corrupt.
func (j *Journal) replay(b []byte) (good int, err error) {
	if len(b) < len(header) || string(b[:len(header)]) != header {
		return 0, errCorrupt("missing header %q: the file is damaged or from another version", header[:len(header)-1])
	}

	good = len(header)
	for good < len(b) {
		r, n, err := decode(b[good:])
		if err != nil {
			return good, j.checkTornWrite(b, good, err)
		}

		err = j.checkAt(r, good)
		if err != nil {
			return good, errCorrupt("the record at byte %d contradicts earlier records: %w", good, err)
		}

		j.apply(r)
		good += n
	}

	if good == len(header) {
		return good, errCorrupt("the file is empty")
	}
	return good, nil
}

// checkAt is check for a record that was read at offset. Only the bytes before a record can have
// been synced when it was written.
func (j *Journal) checkAt(r record, offset int) error {
	if err := j.check(r); err != nil {
		return err
	}
	if r.Durable > int64(offset) {
		return fmt.Errorf("its durable size %d exceeds its offset", r.Durable)
	}
	return nil
}

func errCorrupt(format string, args ...any) error {
	return fleet.Errorf(fleet.Corrupt, format, args...).
		WithHint("move the file away: the host then starts a new journal and refuses older commands")
}

// checkTornWrite returns nil if the invalid bytes at offset are a torn write. They are corruption if a
// later frame shows that they were durable.
func (j *Journal) checkTornWrite(b []byte, offset int, cause error) error {
	if offset == len(header) {
		// The first frame is synced before the file is renamed into place, so it cannot be torn.
		return errCorrupt("the first record is damaged: %w", cause)
	}

	// The length of the bad frame cannot be trusted, so try every later offset.
	for at := offset + 1; at < len(b); at++ {
		if !looksLikeFrame(b[at:]) {
			continue
		}
		if r, _, err := decode(b[at:]); err == nil && r.Durable > int64(offset) {
			return errCorrupt("damaged at byte %d (a valid record follows at byte %d): %w", offset, at, cause)
		}
	}
	return nil
}

// check returns an error if r is not valid in the journal's current state.
func (j *Journal) check(r record) error {
	if r.Kind == kindMarks {
		originChanged := j.origin != 0 && r.Origin != j.origin
		if r.Origin < 0 || originChanged || r.Expired < j.expired {
			return fmt.Errorf("inconsistent journal start time %d or compaction watermark %d", r.Origin, r.Expired)
		}
		return nil
	}

	if _, err := fleet.ParseCommandID(string(r.Command)); err != nil {
		return err
	}
	e := j.entries[r.key()]
	switch r.Kind {
	case kindAccepted, kindRefused:
		needsResult := r.Kind == kindRefused
		hasResult := r.Finished != nil
		if r.Accepted == nil || needsResult != hasResult {
			return fmt.Errorf("record of kind %d has missing or unexpected fields", r.Kind)
		}
		if e != nil {
			return fmt.Errorf("%s is accepted twice", r.key())
		}
		return nil
	case kindStarted, kindSpawned, kindFinished, kindAcknowledged, kindCancelled:
		// These continue an entry, and are checked below.
	default:
		return fmt.Errorf("unknown record kind %d", r.Kind)
	}

	if e == nil {
		return fmt.Errorf("%s was never accepted", r.key())
	}
	if !r.canFollow(e) {
		return fmt.Errorf("%s: record of kind %d is out of order", r.key(), r.Kind)
	}
	return nil
}

// canFollow reports whether r is complete and is a valid next record for an accepted command.
func (r record) canFollow(e *Entry) bool {
	runnable := e.Finished == nil && e.Cancel == nil
	switch r.Kind {
	case kindStarted:
		return runnable
	case kindCancelled:
		return len(r.Cancel) > 0 && runnable
	case kindSpawned:
		return r.Spawned != nil && e.Starts > 0 && runnable
	case kindFinished:
		return r.Finished != nil && e.Finished == nil
	case kindAcknowledged:
		return r.Index > 0 && e.Finished != nil && e.Acknowledged == 0
	}
	return false
}

// apply updates the in-memory state with a checked record. It replaces slices and pointers
// instead of modifying them, so entries already returned do not change.
func (j *Journal) apply(r record) {
	if r.Kind == kindMarks {
		j.origin = r.Origin
		j.expired = r.Expired
		return
	}

	k := r.key()
	if r.Accepted != nil {
		a := r.Accepted
		j.entries[k] = &Entry{Key: k, Accepted: Accepted{
			Ticket:       a.Ticket,
			Index:        a.Index,
			DocumentName: a.DocumentName,
			Document:     a.Document,
			Parameters:   a.Parameters,
			Created:      a.Created,
			Expires:      a.Expires,
			At:           r.At,
			By:           fleet.NodeID(a.By),
		}}
		j.order = append(j.order, k)
	}

	e := j.entries[k]
	switch r.Kind {
	case kindStarted:
		e.Starts++
		e.Started = r.At
		e.StartBy = r.StartBy
		e.Spawned = nil
	case kindSpawned:
		e.Spawned = append(slices.Clip(e.Spawned), *r.Spawned)
	case kindCancelled:
		e.Cancel = r.Cancel
	case kindFinished, kindRefused:
		e.Finished = &Finished{Result: r.Finished.Result, Detail: r.Finished.Detail, Blobs: r.Finished.Blobs, At: r.At}
		e.Document = nil
		e.Parameters = nil
		e.Cancel = nil
	case kindAcknowledged:
		e.Acknowledged = r.Index
		f := *e.Finished
		f.Detail = nil
		e.Finished = &f
	}
}

// snapshot encodes the journal's state, minus the entries in without, as a minimal file with
// no header. The file is synced before it is renamed into place, so each record marks all
// earlier ones as durable. A trailing kindMarks record does this for the last entry.
func (j *Journal) snapshot(expired int64, without map[Key]bool) []byte {
	var b []byte
	add := func(r record) {
		r.Durable = int64(len(header) + len(b))
		b = append(b, encode(r)...)
	}

	add(record{Kind: kindMarks, Origin: j.origin, Expired: expired})
	for _, k := range j.order {
		if without[k] {
			continue
		}
		e := j.entries[k]
		add(record{Kind: kindAccepted, At: e.At, Accepted: acceptedRecord(e.Accepted)}.withKey(k))
		for range e.Starts {
			add(record{Kind: kindStarted, At: e.Started, StartBy: e.StartBy}.withKey(k))
		}
		for _, s := range e.Spawned {
			add(record{Kind: kindSpawned, Spawned: &s}.withKey(k))
		}
		if e.Cancel != nil {
			add(record{Kind: kindCancelled, Cancel: e.Cancel}.withKey(k))
		}
		if e.Finished != nil {
			add(record{Kind: kindFinished, At: e.Finished.At, Finished: finishedRecord(*e.Finished)}.withKey(k))
		}
		if e.Acknowledged != 0 {
			add(record{Kind: kindAcknowledged, Index: e.Acknowledged}.withKey(k))
		}
	}
	add(record{Kind: kindMarks, Origin: j.origin, Expired: expired})
	return b
}
