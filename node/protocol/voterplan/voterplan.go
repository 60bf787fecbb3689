// Package voterplan drafts and signs the next trust.json for a change of the voters. It runs where
// the root key is: on a client, or on a host that is being recovered.
//
// trust.json is the file, signed by the fleet's root key, from which hosts learn whom to trust. It
// lists two keys for each voter:
//
//   - The quorum key signs tickets, which authorize commands. A ticket needs K signatures.
//   - The issuing key signs the certificates of hosts. A retired one stays listed until a set time,
//     so that hosts can renew their certificates. Its field Until is 0 while it is current.
//
// A "candidate" is a host's signed request to have those two keys certified. An "eligible" host
// follows the replicated log without voting. The "epoch" increases with each forced recovery, and
// hosts reject the tickets of other epochs.
package voterplan

import (
	"slices"
	"time"

	"fleet/node/fleet"
	"fleet/node/identity"
)

// Plan is a quorum change to be signed with the root key. It is shown to the operator
// first, and then sent as a request.
type Plan struct {
	Candidates []*identity.SignedCandidate // verified, in the order specified
	Voters     []fleet.NodeID              // voters after the change
	Eligible   []fleet.NodeID              // eligible non-voters after the change
	Removed    []fleet.NodeID              // voters being removed
	next       *identity.Trust             // draft, still with the current version number; nil if trust.json does not change
}

// maxVoters is the maximum number of voters.
const maxVoters = 5

// IssuerOverlap is how long a retired issuing key's signatures remain valid. It gives every
// online host several chances to renew its certificate.
const IssuerOverlap = 7 * 24 * time.Hour

// KeyOf returns a node's agent key, for verifying its request.
type KeyOf func(fleet.NodeID) (fleet.PublicKey, error)

// PlanAddition plans the addition of candidates to the quorum. A fleet has 1, 3 or 5 voters, so
// if the total is even, the last candidate stays an eligible non-voter. Hosts that an earlier
// call left eligible are passed as candidates again, with fresh requests.
func PlanAddition(trust *identity.Trust, candidates [][]byte, keys KeyOf) (*Plan, error) {
	plan := &Plan{}
	for _, b := range candidates {
		c, err := plan.addCandidate(trust, b, keys)
		if err != nil {
			return nil, err
		}
		if trust.HasVoter(c.Node) {
			return nil, fleet.Errorf(fleet.Conflict, "%s is already a voter", c.Node)
		}
	}

	total := len(trust.Voters) + len(plan.Candidates)
	if total > maxVoters {
		return nil, fleet.Errorf(fleet.Invalid, "%d voters plus %d candidates would be %d voters: the maximum is %d",
			len(trust.Voters), len(plan.Candidates), total, maxVoters)
	}

	promoted := len(plan.Candidates)
	if total%2 == 0 {
		promoted--
	}
	if promoted > 0 {
		plan.startFrom(trust)
		for _, c := range plan.Candidates[:promoted] {
			plan.addVoter(c)
		}
	}

	plan.Voters = trust.VoterIDs()
	for _, c := range plan.Candidates[:promoted] {
		plan.Voters = append(plan.Voters, c.Node)
	}
	for _, c := range plan.Candidates[promoted:] {
		plan.Eligible = append(plan.Eligible, c.Node)
	}
	return plan, nil
}

// PlanRemoval plans the removal of voters. Certificates that they issued remain valid for
// IssuerOverlap, or are revoked immediately if compromised is set, in which case remove may
// also list former voters.
//
// Exactly 1, 3 or 5 voters must remain. An even number adds no fault tolerance, and shrinking
// to one voter lowers tickets to a single signature, so the count is never adjusted
// automatically.
func PlanRemoval(trust *identity.Trust, remove []fleet.NodeID, compromised bool, now time.Time) (*Plan, error) {
	plan := &Plan{}
	plan.startFrom(trust)
	for _, id := range remove {
		revokesIssuer := compromised && HasIssuerKey(trust, id)
		if !trust.HasVoter(id) && !revokesIssuer {
			return nil, fleet.Errorf(fleet.Conflict, "%s is not a voter", id)
		}
		plan.removeVoter(id, compromised, now)
	}

	switch left := len(plan.next.Voters); left {
	case 1, 3: // a valid size
	case len(trust.Voters): // the size is unchanged, because only former voters are revoked
	case 0:
		return nil, fleet.Errorf(fleet.Invalid, "no voters would remain").
			WithHint("replace the voter with another host: fleet quorum replace OLD NEW --root-key FILE")
	default:
		return nil, fleet.Errorf(fleet.Invalid,
			"%d of %d voters would remain: a fleet needs 1, 3 or 5, since an even number adds no fault tolerance",
			left, len(trust.Voters)).
			WithHint("replace the voter (fleet quorum replace OLD NEW --root-key FILE), or remove enough voters to leave %d", left-1)
	}
	plan.Voters = plan.next.VoterIDs()
	return plan, nil
}

// HasIssuerKey reports whether trust.json lists an issuing key of the host, as it does for a
// while after a voter is removed.
func HasIssuerKey(trust *identity.Trust, id fleet.NodeID) bool {
	return slices.ContainsFunc(trust.Issuers, func(i identity.TrustIssuer) bool { return i.Node == id })
}

// PlanReplacement plans replacing a voter with a candidate, in a single version of trust.json.
func PlanReplacement(trust *identity.Trust, old fleet.NodeID, candidate []byte, keys KeyOf, compromised bool,
	now time.Time) (*Plan, error) {
	plan := &Plan{}
	c, err := plan.addCandidate(trust, candidate, keys)
	if err != nil {
		return nil, err
	}
	switch {
	case !trust.HasVoter(old):
		return nil, fleet.Errorf(fleet.Conflict, "%s is not a voter", old).
			WithHint("add a voter with: fleet quorum add NODE --root-key FILE")
	case trust.HasVoter(c.Node):
		return nil, fleet.Errorf(fleet.Conflict, "%s is already a voter", c.Node)
	}

	plan.startFrom(trust)
	plan.removeVoter(old, compromised, now)
	plan.addVoter(c)
	plan.Voters = plan.next.VoterIDs()
	return plan, nil
}

// PlanRenewal plans new certificates for the voters' existing keys.
func PlanRenewal(trust *identity.Trust, candidates [][]byte, keys KeyOf) (*Plan, error) {
	plan := &Plan{}
	for _, b := range candidates {
		c, err := plan.addCandidate(trust, b, keys)
		if err != nil {
			return nil, err
		}
		if !trust.IsVoter(c.Node, c.Quorum) {
			return nil, fleet.Errorf(fleet.Conflict, "%s is not a voter with the key that it presented", c.Node)
		}
		isCurrentKey := func(i identity.TrustIssuer) bool { return i.Key == c.Issuer && i.Until == 0 }
		if !slices.ContainsFunc(trust.Issuers, isCurrentKey) {
			return nil, fleet.Errorf(fleet.Conflict, "the issuing key that %s presented is not its current one", c.Node)
		}
	}
	plan.Voters = trust.VoterIDs()
	return plan, nil
}

// PlanRotation plans new issuing keys for voters. Signatures by the old keys remain valid for
// IssuerOverlap.
func PlanRotation(trust *identity.Trust, candidates [][]byte, keys KeyOf, now time.Time) (*Plan, error) {
	plan := &Plan{}
	plan.startFrom(trust)
	for _, b := range candidates {
		c, err := plan.addCandidate(trust, b, keys)
		if err != nil {
			return nil, err
		}
		if !trust.IsVoter(c.Node, c.Quorum) {
			return nil, fleet.Errorf(fleet.Conflict, "%s is not a voter with the key that it presented", c.Node)
		}
		if slices.ContainsFunc(trust.Issuers, func(i identity.TrustIssuer) bool { return i.Key == c.Issuer }) {
			return nil, fleet.Errorf(fleet.Conflict, "the issuing key that %s presented is not new", c.Node)
		}

		plan.retireIssuers(c.Node, notCompromised, now)
		plan.next.Issuers = append(plan.next.Issuers, identity.TrustIssuer{Node: c.Node, Key: c.Issuer})
	}
	plan.Voters = trust.VoterIDs()
	return plan, nil
}

// PlanSameVoters signs the same voters again, as the next version.
func PlanSameVoters(trust *identity.Trust) *Plan {
	plan := &Plan{Voters: trust.VoterIDs()}
	plan.startFrom(trust)
	return plan
}

// addCandidate verifies a candidate's request and adds it to the plan.
func (p *Plan) addCandidate(trust *identity.Trust, b []byte, keys KeyOf) (*identity.SignedCandidate, error) {
	c, err := identity.ParseCandidate(b)
	if err != nil {
		return nil, err
	}
	key, err := keys(c.Node)
	if err != nil {
		return nil, err
	}
	if err := c.Verify(key); err != nil {
		return nil, err
	}

	if c.Fleet != trust.Fleet {
		return nil, fleet.Errorf(fleet.Denied, "%s requested to become a voter in a different fleet, %s", c.Node, c.Fleet)
	}
	if slices.ContainsFunc(p.Candidates, func(o *identity.SignedCandidate) bool { return o.Node == c.Node }) {
		return nil, fleet.Errorf(fleet.Conflict, "%s is specified twice", c.Node)
	}

	p.Candidates = append(p.Candidates, c)
	return c, nil
}

// startFrom initializes the next trust.json as a copy of the current one.
func (p *Plan) startFrom(trust *identity.Trust) {
	next := *trust
	next.FirstOperator = nil // only version 1 may create an operator
	next.Voters = slices.Clone(trust.Voters)
	next.Issuers = slices.Clone(trust.Issuers)
	p.next = &next
}

func (p *Plan) addVoter(c *identity.SignedCandidate) {
	// A former voter may return with an issuing key that is still listed.
	p.next.Issuers = slices.DeleteFunc(p.next.Issuers, func(i identity.TrustIssuer) bool { return i.Key == c.Issuer })
	p.next.Voters = append(p.next.Voters, identity.TrustVoter{Node: c.Node, Key: c.Quorum})
	p.next.Issuers = append(p.next.Issuers, identity.TrustIssuer{Node: c.Node, Key: c.Issuer})
	p.next.K = identity.ThresholdFor(len(p.next.Voters))
}

// notCompromised makes removeVoter and retireIssuers keep a host's issuing keys for IssuerOverlap.
const notCompromised = false

func (p *Plan) removeVoter(id fleet.NodeID, compromised bool, now time.Time) {
	p.next.Voters = slices.DeleteFunc(p.next.Voters, func(v identity.TrustVoter) bool { return v.Node == id })
	p.next.K = identity.ThresholdFor(len(p.next.Voters))
	p.retireIssuers(id, compromised, now)
	if !slices.Contains(p.Removed, id) {
		p.Removed = append(p.Removed, id)
	}
}

// retireIssuers expires a host's issuing keys after IssuerOverlap, or immediately if
// compromised. It never extends an existing expiry.
func (p *Plan) retireIssuers(id fleet.NodeID, compromised bool, now time.Time) {
	var left []identity.TrustIssuer
	for _, i := range p.next.Issuers {
		if i.Node == id && compromised {
			continue
		}
		if i.Node == id && i.Until == 0 {
			i.Until = now.Add(IssuerOverlap).UnixNano()
		}
		left = append(left, i)
	}
	p.next.Issuers = left
}
