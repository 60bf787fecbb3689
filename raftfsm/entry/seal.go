package entry

import (
	"unicode/utf8"

	"fleet/node/fleet"
	"fleet/node/lib/wire"
)

// SealedAfter is how long after a command finishes it can be archived. By then clients have
// stopped following it, and briefly disconnected hosts have had their results acknowledged.
const SealedAfter = KeptAtLeast

// Seal archives a finished command. It replaces the invocation rows with the digest of the
// command's history, a blob stored on quorum members. Apply rebuilds the blob from its own
// rows and rejects a different digest.
type Seal struct {
	Stamp   int64           `msgpack:"s"`
	Command fleet.CommandID `msgpack:"c"`
	Attempt uint32          `msgpack:"a"`
	Digest  fleet.Digest    `msgpack:"d"`
}

// Kind returns KindSeal.
func (*Seal) Kind() Kind { return KindSeal }

// Check validates the fields.
func (s *Seal) Check() error {
	if err := CheckStamp(s.Stamp); err != nil {
		return err
	}
	if s.Digest.IsZero() {
		return fleet.Errorf(fleet.Invalid, "the Seal entry has no digest")
	}
	_, err := fleet.ParseCommandID(string(s.Command))
	return err
}

// MaxHistory is the maximum size of a history in bytes, enough for about 100,000 targets. A
// larger command keeps its rows in the state.
const MaxHistory = 32 << 20

const historyVersion = 1

// history holds a finished command's invocations. It is encoded after a version byte, and
// identically on every voter.
type history struct {
	Command fleet.CommandID    `msgpack:"c"`
	Attempt uint32             `msgpack:"a"`
	Rows    []fleet.Invocation `msgpack:"r"` // one per target, in target order
}

// EncodeHistory encodes the history blob of a finished command.
func EncodeHistory(c *fleet.Command, rows []fleet.Invocation) []byte {
	body := wire.MustMarshal(&history{Command: c.ID, Attempt: c.Attempt, Rows: rows})
	return append([]byte{historyVersion}, body...)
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
		return corrupt("unsupported format version")
	}
	var h history
	if err := wire.UnmarshalStrict(b[1:], &h); err != nil {
		return corrupt("%w", err)
	}
	if h.Command != c.ID || h.Attempt != c.Attempt || len(h.Rows) != len(c.Targets) {
		return corrupt("the contents belong to command %.40q, attempt %d, with %d targets", string(h.Command), h.Attempt, len(h.Rows))
	}

	for i := range h.Rows {
		r := &h.Rows[i]
		final := r.State.Valid() && r.State.Final()
		validReason := len(r.Reason) <= MaxReason && utf8.ValidString(r.Reason) && fleet.CheckReasonCodes(r.ReasonCodes, r.PatchRemark) == nil
		if uint64(r.Index) != uint64(i) || !final || !validReason {
			return corrupt("invocation %d is invalid or unfinished", i)
		}
	}
	return h.Rows, nil
}
