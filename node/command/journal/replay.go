package journal

// This file reads a journal back from disk. A crash can damage the frames that were not synced yet,
// and such a torn write is safe to discard. Discarding a synced frame could make a command run twice.
// To tell the two apart, each record stores in Durable how much of the file had been synced when it
// was written.

import (
	"encoding/binary"
	"fmt"

	"fleet/node/fleet"
)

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
