package entry

import (
	"unicode/utf8"

	"fleet/node/fleet"
	"fleet/node/lib/wire"
)

// SealedAfter is how long after a command's end its rows may be sealed. By then
// nobody follows it any more, and hosts that were cut off for a moment have
// heard that their results are known.
const SealedAfter = KeptAtLeast

// Seal takes the rows of an ended command out of the state: what is left is the
// digest of its history, a blob that hosts of the quorum have. Apply makes the
// same bytes from its own rows and refuses any other digest.
type Seal struct {
	Stamp   int64           `msgpack:"s"`
	Command fleet.CommandID `msgpack:"c"`
	Attempt uint32          `msgpack:"a"`
	Digest  fleet.Digest    `msgpack:"d"`
}

// Kind is KindSeal.
func (*Seal) Kind() Kind { return KindSeal }

// Check accepts the form.
func (e *Seal) Check() error {
	if err := CheckStamp(e.Stamp); err != nil {
		return err
	}
	if e.Digest.IsZero() {
		return fleet.Errorf(fleet.Invalid, "a seal without a digest")
	}
	_, err := fleet.ParseCommandID(string(e.Command))
	return err
}

// MaxHistory is the largest history, in bytes. A command with a longer one, of
// some 100,000 targets, keeps its rows in the state.
const MaxHistory = 32 << 20

const historyVersion = 1

// history is the rows of an ended command, behind a byte with the version. Its
// bytes are the same on every voter, as those of a snapshot are.
type history struct {
	Command fleet.CommandID    `msgpack:"c"`
	Attempt uint32             `msgpack:"a"`
	Rows    []fleet.Invocation `msgpack:"r"` // of all targets, in their order
}

// EncodeHistory makes the history of a command that has ended.
func EncodeHistory(c *fleet.Command, rows []fleet.Invocation) []byte {
	return append([]byte{historyVersion}, wire.MustMarshal(&history{c.ID, c.Attempt, rows})...)
}

// ParseHistory reads the rows of c from its history. Errors are of kind Corrupt,
// or TooLarge.
func ParseHistory(b []byte, c *fleet.Command) ([]fleet.Invocation, error) {
	if len(b) > MaxHistory {
		return nil, fleet.Errorf(fleet.TooLarge, "a history of %d bytes is over the limit of %d", len(b), MaxHistory)
	}
	corrupt := func(format string, args ...any) ([]fleet.Invocation, error) {
		return nil, fleet.Errorf(fleet.Corrupt, "history of command "+string(c.ID)+": "+format, args...)
	}
	if len(b) == 0 || b[0] != historyVersion {
		return corrupt("its version is not known to this release")
	}
	var h history
	if err := wire.UnmarshalStrict(b[1:], &h); err != nil {
		return corrupt("%w", err)
	}
	if h.Command != c.ID || h.Attempt != c.Attempt || len(h.Rows) != len(c.Targets) {
		return corrupt("it is that of command %.40q, attempt %d, with %d targets", string(h.Command), h.Attempt, len(h.Rows))
	}
	for i := range h.Rows {
		r := &h.Rows[i]
		if uint64(r.Index) != uint64(i) || !r.State.Valid() || !r.State.Final() || len(r.Reason) > MaxReason || !utf8.ValidString(r.Reason) {
			return corrupt("row %d is not one of an ended command", i)
		}
	}
	return h.Rows, nil
}
