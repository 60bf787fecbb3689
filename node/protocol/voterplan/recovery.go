package voterplan

// These plans restart a fleet from a single voter, after it has lost its quorum or from a backup.
// Both start a new "epoch" in trust.json, the signed list of voters. Hosts reject commands that were
// authorized in another epoch, so the former voters lose their authority.

import (
	"slices"
	"time"

	"fleet/node/fleet"
	"fleet/node/identity"
)

// PlanRecovery plans a new epoch with self as the only voter. Anything that the former
// voters commit or sign afterward is invalid.
func PlanRecovery(trust *identity.Trust, epoch uint32, self fleet.NodeID, issuer fleet.PublicKey, now time.Time) (*Plan, error) {
	if !trust.HasVoter(self) {
		return nil, fleet.Errorf(fleet.Conflict, "%s is not a voter: only voters have the complete log", self).
			WithHint("run this on a voter")
	}

	plan := &Plan{Voters: []fleet.NodeID{self}}
	plan.startFrom(trust)
	plan.next.Epoch = epoch
	for _, v := range trust.Voters {
		if v.Node != self {
			plan.removeVoter(v.Node, notCompromised, now)
		}
	}

	// After an interrupted key rotation, list the issuing key that the host actually has.
	if !slices.Contains(plan.next.Issuers, identity.TrustIssuer{Node: self, Key: issuer}) {
		plan.retireIssuers(self, notCompromised, now)
		plan.next.Issuers = slices.DeleteFunc(plan.next.Issuers, func(i identity.TrustIssuer) bool { return i.Key == issuer })
		plan.next.Issuers = append(plan.next.Issuers, identity.TrustIssuer{Node: self, Key: issuer})
	}
	return plan, nil
}

// PlanRestore plans a new epoch with self as the only voter, whether or not it was a voter before.
func PlanRestore(trust *identity.Trust, epoch uint32, self fleet.NodeID, quorumKey, issuerKey fleet.PublicKey, now time.Time) *Plan {
	plan := &Plan{Voters: []fleet.NodeID{self}}
	plan.startFrom(trust)
	plan.next.Epoch = epoch
	for _, v := range trust.Voters {
		plan.removeVoter(v.Node, notCompromised, now)
	}

	c := &identity.SignedCandidate{}
	c.Node = self
	c.Quorum = quorumKey
	c.Issuer = issuerKey
	plan.addVoter(c)
	return plan
}
