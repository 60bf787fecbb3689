package entry

import (
	"crypto/ed25519"
	"slices"
	"unicode/utf8"

	"fleet/node/fleet"
	"fleet/node/lib/lazyregexp"
)

// This file defines the Raft log entries for a command, from its creation to its results. Their
// Check methods validate only the form. Apply, the state machine that every voter runs, decides the rest.
//
// Voters of different releases must reach the same decision. A newer field therefore "needs" a
// feature level, and may be used only once the fleet has reached that level.

// SendCommand creates a command. Its request is a SendCommandV1, and its ID becomes the command's ID.
type SendCommand struct {
	Authority

	// Document is the content that the request names by digest.
	Document []byte `msgpack:"d"`

	// Version is the version of the document that has this content.
	Version string `msgpack:"v"`

	// ExecutionSeconds is the total timeout of the document's steps, given the request's
	// parameters. The proposer computes it, because document parsing may differ between releases
	// and Apply must not.
	ExecutionSeconds uint32 `msgpack:"x"`
}

// Kind returns KindSendCommand.
func (*SendCommand) Kind() Kind { return KindSendCommand }

// MaxExecutionSeconds is the longest that a command may run on one host: 30
// days.
const MaxExecutionSeconds = 30 * 24 * 3600

var documentVersionPattern = lazyregexp.New(`^[1-9][0-9]{0,9}$`)

// Check validates the fields.
func (c *SendCommand) Check() error {
	if err := c.check(withID); err != nil {
		return err
	}
	return c.checkDocument()
}

func (c *SendCommand) checkDocument() error {
	if err := checkBytes("document", c.Document, MaxDocument); err != nil {
		return err
	}
	if !documentVersionPattern.MatchString(c.Version) {
		return fleet.Errorf(fleet.Invalid, "invalid document version %.32q: expected a number", c.Version)
	}
	if c.ExecutionSeconds < 1 || c.ExecutionSeconds > MaxExecutionSeconds {
		return fleet.Errorf(fleet.Invalid, "invalid execution timeout of %d s: expected 1 s to 30 days", c.ExecutionSeconds)
	}
	return nil
}

// Mint authorizes voters to sign a new ticket, which is what permits hosts to run a command.
type Mint struct {
	Stamp     int64           `msgpack:"s"`
	Command   fleet.CommandID `msgpack:"c"`
	Attempt   uint32          `msgpack:"a"`
	N         uint32          `msgpack:"n"` // the command's current mint number plus one
	NotBefore int64           `msgpack:"b"`

	// Extend also extends the delivery deadline; see raftfsm.ExtendedDeadline. It needs Level7.
	Extend bool `msgpack:"x,omitempty"`
}

// Kind returns KindMint.
func (*Mint) Kind() Kind { return KindMint }

// Check validates the fields.
func (m *Mint) Check() error {
	if err := CheckStamp(m.Stamp); err != nil {
		return err
	}
	if err := CheckStamp(m.NotBefore); err != nil {
		return err
	}
	_, err := fleet.ParseCommandID(string(m.Command))
	return err
}

// MaxReason is the maximum length of an invocation's Reason, in bytes.
const MaxReason = 256

// Results carries the results that hosts reported for one shard of a command.
type Results struct {
	Stamp   int64              `msgpack:"s"`
	Command fleet.CommandID    `msgpack:"c"`
	Attempt uint32             `msgpack:"a"`
	Rows    []fleet.Invocation `msgpack:"r"` // 1 to ShardSize, ascending by Index, of one shard; Decided and Released are zero
}

// Kind returns KindResults.
func (*Results) Kind() Kind { return KindResults }

// Shard returns the number of the shard that the rows belong to.
func (e *Results) Shard() uint32 {
	if len(e.Rows) == 0 {
		return 0
	}
	return e.Rows[0].Index / fleet.ShardSize
}

// Check validates the fields.
func (e *Results) Check() error {
	if err := CheckStamp(e.Stamp); err != nil {
		return err
	}
	if _, err := fleet.ParseCommandID(string(e.Command)); err != nil {
		return err
	}
	if len(e.Rows) == 0 || len(e.Rows) > fleet.ShardSize {
		return fleet.Errorf(fleet.Invalid, "got %d result rows, expected 1 to %d", len(e.Rows), fleet.ShardSize)
	}

	for i := range e.Rows {
		r := &e.Rows[i]
		// Only the voters can make a target pending, release it or mark it as canceling.
		reportable := r.State.Valid() && r.State != fleet.Pending && r.State != fleet.Released && !r.State.Cancelling()

		switch {
		case i > 0 && r.Index <= e.Rows[i-1].Index:
			return fleet.Errorf(fleet.Invalid, "result rows are not in ascending order at index %d", r.Index)
		case r.Index/fleet.ShardSize != e.Shard():
			return fleet.Errorf(fleet.Invalid, "result rows span two shards, %d and %d", e.Shard(), r.Index/fleet.ShardSize)
		case !reportable:
			return fleet.Errorf(fleet.Invalid, "result row %d has invalid state %d", r.Index, uint8(r.State))
		case len(r.Reason) > MaxReason || !utf8.ValidString(r.Reason):
			return fleet.Errorf(fleet.Invalid, "result row %d has a reason that is over %d bytes or not UTF-8", r.Index, MaxReason)
		case len(r.Signature) != 0 && len(r.Signature) != ed25519.SignatureSize:
			return fleet.Errorf(fleet.Invalid, "result row %d has a signature of %d bytes", r.Index, len(r.Signature))
		case r.Started < 0 || r.Started > MaxStamp || r.Ended < 0 || r.Ended > MaxStamp:
			return fleet.Errorf(fleet.Invalid, "result row %d has a time outside 1970 to 2200", r.Index)
		case r.Decided != 0 || r.Released != 0:
			return fleet.Errorf(fleet.Invalid, "result row %d must not set Decided or Released", r.Index)
		}
		if err := fleet.CheckReasonCodes(r.ReasonCodes, r.PatchRemark); err != nil {
			return fleet.Errorf(fleet.Invalid, "result row %d: %w", r.Index, err)
		}
	}
	return nil
}

// Expire times out a command's invocations whose deadline has passed.
type Expire struct {
	Stamp   int64           `msgpack:"s"`
	Command fleet.CommandID `msgpack:"c"`
	Attempt uint32          `msgpack:"a"`

	// Said lists why reachable hosts refused the command, as far as the leader knows. It is
	// informational only.
	Said []Said `msgpack:"w,omitempty"` // at most MaxSaid, ascending by Index

	// NotAttempted lists the targets that the leader never tried to reach, in ascending order. It
	// only selects their reason, and needs Level7.
	NotAttempted []uint32 `msgpack:"n,omitempty"`

	// Offline lists targets that the leader gives up on, in ascending order; see fleet.OnOffline. An
	// entry that has any ends only those.
	Offline []uint32 `msgpack:"o,omitempty"`
}

// Said is a host's most recent reason for refusing a command.
type Said struct {
	Index uint32 `msgpack:"i"`
	Text  string `msgpack:"t"`
}

// Limits of Expire.Said. A text plus the prefix that Apply adds must fit in MaxReason.
const (
	MaxSaid     = fleet.ShardSize
	MaxSaidText = 150 // bytes
)

// Kind returns KindExpire.
func (*Expire) Kind() Kind { return KindExpire }

// Check validates the fields.
func (e *Expire) Check() error {
	if err := CheckStamp(e.Stamp); err != nil {
		return err
	}

	if !slices.IsSorted(e.NotAttempted) {
		return fleet.Errorf(fleet.Invalid, "the targets that were not attempted are not in ascending order")
	}
	if !slices.IsSorted(e.Offline) {
		return fleet.Errorf(fleet.Invalid, "the offline targets are not in ascending order")
	}
	if len(e.Said) > MaxSaid {
		return fleet.Errorf(fleet.Invalid, "%d refusal reasons exceed the limit of %d", len(e.Said), MaxSaid)
	}
	for i, s := range e.Said {
		switch {
		case i > 0 && s.Index <= e.Said[i-1].Index:
			return fleet.Errorf(fleet.Invalid, "refusal reasons are not in ascending order at index %d", s.Index)
		case s.Text == "" || len(s.Text) > MaxSaidText || !utf8.ValidString(s.Text):
			return fleet.Errorf(fleet.Invalid, "the refusal reason at index %d is empty, over %d bytes or not UTF-8",
				s.Index, MaxSaidText)
		}
	}

	_, err := fleet.ParseCommandID(string(e.Command))
	return err
}
