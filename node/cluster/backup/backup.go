// Package backup reads and writes backups of a fleet's committed state.
//
// A backup is encrypted with age, to public keys or a passphrase. Its plaintext ends with a
// signature over everything before it, made by an operator or, for a scheduled backup, by a
// voter (see Scheduler). Write access to the backup location is therefore not enough to forge
// one.
//
// A backup consists of parts: the state as a raftfsm snapshot and, on request, the audit trail,
// the keys of one quorum member, and stored files such as software packages. Read verifies everything before returning any of it, including all operator
// and root key signatures. For what those cannot prove, see raftfsm.Unproven and
// Backup.SignerProblem.
//
// A backup does not contain the root key, operator keys or command output, which is
// content-addressed and stays on the hosts.
//
// The state streams, unless it is in an envelope (raftfsm.FSM.Unwrap), as in some backups of
// releases up to 0.6.0.
package backup

import (
	"slices"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/lazyregexp"
	"fleet/raftfsm"
	"fleet/raftfsm/state"
)

// The plaintext is an 8-byte magic, a 1-byte version and the fleet ID, followed by frames {1
// byte kind, u32 length, body}. A part is a name frame followed by data frames. A stored
// file is a file frame, data frames and an end frame; see storedfiles.go. The final frame
// is the signature over all preceding bytes (identity.FileSignature).
const (
	magic    = "FLEETBAK"
	fleetLen = 32 // characters of a fleet's ID

	// All format versions have the same layout, and Read accepts each. Version 2 marks a state with
	// roles, version 3 adds auditPart, and version 4 adds stored files.
	baseVersion = 1
	version     = 4

	framePart      = 1
	frameData      = 2
	frameSignature = 3
	frameFile      = 4 // {SHA-256, u64 size}
	frameFileEnd   = 5 // empty

	frameHeaderLen = 5 // the kind and the length
	maxData        = 1 << 20
	maxName        = 64

	// maxParts and maxSmall limit the memory that a reader uses for parts other than the state.
	maxParts = 32 // the state included
	maxSmall = 64 << 10
)

// StatePart is the name of the mandatory first part.
const StatePart = "state"

var partName = lazyregexp.New(`^[a-z][a-z0-9./-]*$`)

func validPartName(name string) bool { return len(name) <= maxName && partName.MatchString(name) }

// Backup is a decrypted and verified backup.
type Backup struct {
	Signature identity.FileSignature
	FSM       *raftfsm.FSM      // the restored state machine
	Parts     map[string][]byte // excludes the state and the audit trail
	HasAudit  bool

	files map[fleet.Digest]bool // the stored files that it has, intact
}

// State returns the state in the backup.
func (b *Backup) State() *state.Store { return b.FSM.Store() }

// SignedByOperator reports whether the signing key belongs to an operator in the backed-up state.
func (b *Backup) SignedByOperator() bool {
	o, err := b.State().Principal(b.Signature.Operator, b.Signature.Key.ID())
	return err == nil && slices.Contains(o.Keys, b.Signature.Key)
}

// Voter returns the voter that signed a scheduled backup on behalf of the schedule's operator,
// or "" for other backups.
func (b *Backup) Voter() fleet.NodeID {
	for _, v := range b.State().Trust().Voters {
		if v.Key == b.Signature.Key {
			return v.Node
		}
	}
	return ""
}

// SignerKnown reports whether the signer is an operator or voter in the backed-up state.
func (b *Backup) SignerKnown() bool { return b.SignedByOperator() || b.Voter() != "" }

// ResultsProblem describes the commands whose archived results the backup lacks, or returns "".
// A backup includes every archive that a voter could read, so a command that still names one has none.
func (b *Backup) ResultsProblem() string {
	var ids []string
	for _, c := range b.State().AllCommands() {
		if c.History != nil {
			ids = append(ids, string(c.ID))
		}
	}
	if len(ids) == 0 {
		return ""
	}
	return "it lacks the per-host results of these commands, because no reachable voter has their archives: " + fleet.FewOf(ids)
}
