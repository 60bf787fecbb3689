package quorumrole

import (
	"fleet/node/cluster/enrollment"
	"fleet/node/identity"
	"fleet/node/spec/warning"
)

// FenceForDamage is like Fence, for a voter that has lost a key or certificate.
func (r *Role) FenceForDamage(damage *enrollment.Damage) {
	r.cfg.Self.SetQuorumCert(nil)
	r.Fenced.Store(new(warning.QuorumStoreRefused.With(damage.Message, damage.Remedy)))
	r.retireFencedStore(r.cfg.Self.Trust())
}

// mayBeVoterBy is like IsVoterBy, but goes by the host's ID if it has lost its quorum key or
// certificate. Such a voter must keep its log, which may be the only one.
func (r *Role) mayBeVoterBy(trust *identity.Trust) bool {
	if !r.cfg.Self.Dir().HasQuorumIdentity() {
		return trust.HasVoter(r.cfg.Self.ID())
	}
	return r.IsVoterBy(trust)
}
