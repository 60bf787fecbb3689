package fleet

// This file has the stored record of a command. Under rate control, a target that has received the
// command is "staged" until it gets a concurrency slot, and is then "released" to start.

// Command is the committed record of a command. The per-target records are stored separately
// in shards (see Invocation).
type Command struct {
	ID       CommandID    `msgpack:"i"`
	Attempt  uint32       `msgpack:"a"` // 1; a deliberate retry is a new attempt
	Operator OperatorName `msgpack:"o"`
	Request  Digest       `msgpack:"q"` // digest of the signed request

	DocumentName    string `msgpack:"dn"`
	DocumentVersion string `msgpack:"dv"`
	Document        Digest `msgpack:"dd"` // digest of the document's content

	Parameters       []byte `msgpack:"p"` // canonical msgpack of map[string][]string
	ParametersDigest Digest `msgpack:"pd"`
	RunAs            string `msgpack:"u,omitempty"` // "" is root (SYSTEM)
	Comment          string `msgpack:"s,omitempty"`

	Selectors []Target `msgpack:"ts,omitempty"` // as requested; empty if targets were given by ID
	Targets   []NodeID `msgpack:"t"`            // resolved and sorted; Invocation.Index refers to this slice

	Created          int64  `msgpack:"c"`  // log timestamp
	DeliverySeconds  uint32 `msgpack:"ds"` // delivery timeout; see OnlineBy
	ExecutionSeconds uint32 `msgpack:"es"` // total timeout for all steps
	NotAfter         int64  `msgpack:"na"` // start deadline: ReachBy, or later under rate control
	Expires          int64  `msgpack:"e"`  // NotAfter + ExecutionSeconds + ExpiryGrace

	// ExtendedTo is the delivery deadline for online hosts if fleet was late, or else 0; from feature level 7.
	ExtendedTo int64 `msgpack:"et,omitempty"`

	// MaxConcurrency and MaxErrors are a number or "N%" of the targets: see Limits.
	MaxConcurrency string `msgpack:"mc"`
	MaxErrors      string `msgpack:"me"`

	OnOffline OnOffline `msgpack:"oo,omitempty"` // from feature level 8

	Mint   Mint     `msgpack:"m"`
	Counts []uint32 `msgpack:"n"`            // number of targets in each InvocationState
	Silent uint32   `msgpack:"sl,omitempty"` // number of released targets that ended without a result from the host
	Ended  int64    `msgpack:"z"`            // log timestamp; 0 while open
	Index  uint64   `msgpack:"ix"`

	History *History `msgpack:"h,omitempty"` // the archived invocations; nil while they are still in the state

	Notify []string `msgpack:"nf,omitempty"` // the notifications that report its end

	ServiceRole string `msgpack:"sr,omitempty"` // only returned to SSM clients

	Destinations string `msgpack:"dst,omitempty"` // notification.Destinations in JSON; from feature level 6

	PatchRun *PatchRunPart `msgpack:"pr,omitempty"` // nil if the request has none; read it with patchwire.PositionOf

	Personal *AccountGrant `msgpack:"pa,omitempty"` // set for a session whose RunAs is Personal; from feature level 7

	Execution string `msgpack:"x,omitempty"`  // ID of the execution that sent the command; Operator is then the execution's owner
	Turns     bool   `msgpack:"tu,omitempty"` // see ExecutionStep.Turns
}

// Open reports whether any target has not reached a final state.
func (c *Command) Open() bool { return c.Ended == 0 }

// Count returns the number of targets in any of the given states.
func (c *Command) Count(states ...InvocationState) (n int) {
	for _, s := range states {
		if int(s) < len(c.Counts) {
			n += int(c.Counts[s])
		}
	}
	return n
}

// Unfinished is how many targets are not in a final state.
func (c *Command) Unfinished() int {
	return c.Count(Pending, InProgress, CancelPending, CancelInProgress, Staged, Released)
}

// Cancelled reports whether every target that has not ended is cancelled: no
// host may start it any more.
func (c *Command) Cancelled() bool {
	return c.Count(Pending, InProgress, Staged, Released) == 0 && c.Count(CancelPending, CancelInProgress) > 0
}

// Mint is the latest authorization to sign a ticket for a command. A ticket is the voters' signed
// proof that the command was committed, which a host verifies before it runs anything.
type Mint struct {
	N         uint32 `msgpack:"n"` // sequence number, starting at 1
	NotBefore int64  `msgpack:"b"` // log timestamp of this authorization
}

// History identifies the blob, stored on quorum members, with a finished command's archived
// invocations.
type History struct {
	Digest Digest `msgpack:"d"`
	Size   uint32 `msgpack:"s"`
}
