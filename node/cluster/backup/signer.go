package backup

import (
	"fmt"
	"time"

	"fleet/node/identity"
	"fleet/node/spec/policy"
)

// Signer names the holder of the key that signed the backup. Signature.Operator is not enough
// for that, because the signer can put any name there.
func (b *Backup) Signer() string {
	if voter := b.Voter(); voter != "" {
		return fmt.Sprintf("voter %s (%s)", b.State().NodeName(voter), voter)
	}
	if b.SignedByOperator() {
		return string(b.Signature.Operator)
	}
	return "unknown key " + b.Signature.Key.Fingerprint()
}

// SignerProblem returns why a known signer may have lost the permission to sign, or "". Such a
// signer can still put a new date on an old state. current is the fleet's newest trust.json, or
// nil if that is not available.
//
// It cannot detect an operator who was removed later, because only the lost state recorded that.
func (b *Backup) SignerProblem(current *identity.Trust) string {
	key := b.Signature.Key
	if voter := b.Voter(); voter != "" {
		switch {
		case current == nil:
			return "trust.json has changed since, so it may no longer be a voter"
		case !current.IsVoter(voter, key):
			return "its key is no longer a voter's"
		}
		return ""
	}

	store := b.State()
	operator, err := store.Principal(b.Signature.Operator, key.ID())
	if err != nil {
		return "" // see SignerKnown
	}
	signed := max(store.LastStamp(), time.Unix(b.Signature.Made, 0).UnixNano())
	if operator.Over(signed) {
		return "their access had expired"
	}
	if !policy.Of(operator).Has("CreateBackup") {
		return "they had no permission to create backups"
	}

	// A voter that was once the only one can invent a login with any name.
	if lease := store.Lease(key.ID()); lease != nil && lease.Attestation != nil {
		if current == nil || !lease.Attestation.Names(current) {
			return "the voters have changed since they vouched for that name"
		}
	}
	return ""
}
