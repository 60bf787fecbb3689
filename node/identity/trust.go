package identity

// trust.json lists the voters, which are the hosts that store the fleet's state, and the keys with
// which they issue certificates. Hosts use it to verify "tickets": the voters' signed proofs that a
// command was committed.
//
// The fleet's root key signs the file. The fleet's ID is derived from its first root key. If that
// key has been replaced, the file also has a Succession, which leads from it to the signing key.

import (
	"slices"
	"time"

	"fleet/node/fleet"
)

// MaxTrust is the size of the largest trust.json that is read, in bytes.
const MaxTrust = 64 << 10

const (
	maxVoters = 5

	// MaxIssuers limits the issuing keys in a trust.json, including those being retired.
	MaxIssuers = 32
)

// TrustIssuer is a trusted issuing key. Agent certificates and node records that it signs are
// accepted.
type TrustIssuer struct {
	Node fleet.NodeID
	Key  fleet.PublicKey

	// Until is 0 for a current key. A removed key stays trusted until this time (Unix
	// nanoseconds), so that hosts can renew their certificates.
	Until int64
}

// TrustVoter is one host whose quorum key signs tickets.
type TrustVoter struct {
	Node fleet.NodeID
	Key  fleet.PublicKey
}

// TrustOperator is a fleet's initial operator.
type TrustOperator struct {
	Name fleet.OperatorName
	Key  fleet.PublicKey
}

// Trust is a parsed trust.json: the voters and issuing keys that hosts trust. Only the root
// key can sign one, and hosts never go back to a lower version. It is immutable once parsed.
type Trust struct {
	Fleet   fleet.ID
	Epoch   uint32 // rises when the fleet is recovered by force; tickets of another epoch are refused
	Version uint32 // 1, 2, ...
	Issuers []TrustIssuer
	Voters  []TrustVoter // 1, 3 or 5, sorted by node ID
	K       int          // how many voters must sign a ticket

	// FirstOperator is set in version 1 only: later versions create no operator.
	FirstOperator *TrustOperator

	// Succession leads to the key that signed it; nil for the fleet's first root key.
	Succession *Succession

	raw []byte
}

// ThresholdFor returns how many voters must sign a ticket. One compromised voter out of three
// or five must not suffice, but a single-voter fleet must work.
func ThresholdFor(voters int) int {
	if voters < 3 {
		return 1
	}
	return 2
}

// Raw is the exact file that t was parsed from; nil for a Trust made by hand.
// It must not be changed.
func (t *Trust) Raw() []byte { return t.raw }

// NewerThan reports whether t is newer than the given epoch and version. A later epoch wins
// regardless of version, because it may have been signed without knowledge of the previous
// epoch's last version.
func (t *Trust) NewerThan(epoch, version uint32) bool {
	if t.Epoch != epoch {
		return t.Epoch > epoch
	}
	return t.Version > version
}

// Voter finds a voter by the short ID of its quorum key.
func (t *Trust) Voter(key fleet.KeyID) (TrustVoter, bool) {
	for _, v := range t.Voters {
		if v.Key.ID() == key {
			return v, true
		}
	}
	return TrustVoter{}, false
}

// IsVoter reports whether node votes with this quorum key.
func (t *Trust) IsVoter(node fleet.NodeID, key fleet.PublicKey) bool {
	return slices.Contains(t.Voters, TrustVoter{Node: node, Key: key})
}

// HasVoter reports whether t lists the node as a voter, with any key. A nil t
// has no voters. Use IsVoter to authenticate a peer.
func (t *Trust) HasVoter(node fleet.NodeID) bool {
	return t != nil && slices.ContainsFunc(t.Voters, func(v TrustVoter) bool { return v.Node == node })
}

// VotesAfterRecovery reports whether node is a voter of a fleet that has been restored or recovered.
func (t *Trust) VotesAfterRecovery(node fleet.NodeID) bool {
	return t.HasVoter(node) && t.Epoch > 1
}

// VoterIDs returns the IDs of the voters, in the order of t.Voters.
func (t *Trust) VoterIDs() []fleet.NodeID {
	ids := make([]fleet.NodeID, len(t.Voters))
	for i, v := range t.Voters {
		ids[i] = v.Node
	}
	return ids
}

// Issuer reports whether the issuing key is trusted at now.
func (t *Trust) Issuer(key fleet.PublicKey, now time.Time) bool {
	return slices.ContainsFunc(t.Issuers, func(i TrustIssuer) bool { return i.Key == key && i.isTrustedAt(now) })
}

// isTrustedAt reports whether the key is still trusted at now.
func (i TrustIssuer) isTrustedAt(now time.Time) bool {
	return i.Until == 0 || now.UnixNano() <= i.Until
}
