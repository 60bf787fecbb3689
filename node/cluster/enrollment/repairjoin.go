package enrollment

// A host that cannot repair its identity files alone needs a join token. The token has the
// addresses and the root key of the fleet, and the oldest trust.json that the host may accept.

import (
	"context"
	"slices"

	"fleet/node/fleet"
	"fleet/node/identity"
)

// NeedsToken reports whether RepairWithToken can repair the damage.
func (d *Damage) NeedsToken() bool {
	identityFiles := []string{"fleet.json", "trust.json", "keys/agent.key", "keys/agent.crt"}
	return d.lost && slices.Contains(identityFiles, d.Name)
}

// RepairWithToken fetches a host's identity files again. The host keeps its ID, its journal and its
// Raft log, and the token is not used up. If the agent key is lost, the host cannot be repaired:
// the directory is then no longer enrolled, and Join can use it. The agent must not be running.
func RepairWithToken(ctx context.Context, o RepairOptions, token identity.JoinToken) error {
	in := newInspection(o)
	if err := refuseInsecure(o.DataDir); err != nil {
		return err
	}
	in.applyStartupRules(ctx)

	// If fleet.json is intact, the token must be for the same fleet.
	if in.info != nil {
		if root := in.info.Root(); token.Root != fleet.Sum(root[:]) {
			return in.info.AlreadyEnrolledError(o.DataDir)
		}
	}

	key, err := in.findAgentKey()
	if isDamage(err) {
		return in.abandonIdentity()
	}
	if err != nil {
		return err
	}
	return in.fetchIdentity(ctx, key, token)
}

// findAgentKey reads the agent key, or else its spare copy. applyStartupRules stops at a damaged
// fleet.json or trust.json, so it may not have restored the key from that copy.
func (in *inspection) findAgentKey() (identity.PrivateKey, error) {
	const name = "keys/agent.key"
	check := checkAgentKey
	if in.info == nil {
		check = checkKey // the voters check that it belongs to an enrolled host
	}

	path := in.dir.File(name)
	if err := check(in, path); isDamage(err) {
		path = in.dir.spare(name)
	}
	if err := check(in, path); err != nil {
		return identity.PrivateKey{}, err
	}
	return identity.LoadKey(path)
}

// abandonIdentity frees the directory for a new host, but keeps a voter's log for inspection.
func (in *inspection) abandonIdentity() error {
	if in.isOnlyVoter() {
		return fleet.Errorf(fleet.Conflict, "this host is the fleet's only voter, and has lost its key").
			WithHint("%s", restoreWithKeys(in))
	}

	if err := in.dir.setAside("quorum"); err != nil {
		return err
	}
	gone := Gone{How: GoneLeft, Message: "this host has lost its key", At: fleet.InstantOf(in.options.Now().UnixNano())}
	if err := in.dir.SaveGone(gone); err != nil {
		return err
	}
	return RemoveOwn(in.dir.path, "FORMAT") // Join removes the rest
}

// fetchIdentity proves to a voter that this host has its key, and saves the files in the response.
func (in *inspection) fetchIdentity(ctx context.Context, key identity.PrivateKey, token identity.JoinToken) error {
	// trust.json lists the voters, and its old versions stay validly signed. A floor names the oldest
	// version to accept. The token's must not be below the last version that this host had.
	saved, err := in.dir.savedFloor()
	if err != nil {
		return err
	}
	if token.Floor().IsZero() || saved.Above(token.Floor()) {
		return fleet.Errorf(fleet.Invalid, "the join token is too old to show which trust.json is current").
			WithHint("create a new one with this release: fleet activation create")
	}

	rejoin := func(voter identity.Peer) (hello, error) {
		payload := identity.Rejoin{Fleet: voter.Fleet, Key: key.Public(), Epoch: uint32(in.options.Now().Unix())}
		request, err := identity.NewRejoin(payload, key)
		return hello{Rejoin: request}, err
	}
	j := &joiner{dial: in.options.Dial, now: in.options.Now, root: token.Root, floor: token.Floor(), key: key, hello: rejoin}
	reply, err := j.ask(ctx, token.Addresses)
	if err != nil {
		return err
	}
	checked, err := j.check(reply.answer, reply.offset)
	if err != nil {
		return err
	}
	return in.saveIdentity(reply.answer, checked)
}

// saveIdentity writes the files of a verified response.
func (in *inspection) saveIdentity(a *answer, checked *verifiedReply) error {
	for _, damage := range in.found {
		if !damage.NeedsToken() {
			continue
		}
		if err := in.dir.setAside(damage.Name); err != nil {
			return err
		}
	}

	in.info = &Fleet{
		Fleet:           checked.trust.Fleet,
		Name:            a.FleetName,
		Node:            checked.peer.Node,
		NodeName:        a.NodeName,
		RootCertificate: a.Root,
		RootKey:         checked.root[:],
	}
	if err := in.restoreTrust(checked.trust); err != nil {
		return err
	}
	if err := in.dir.SavePeers(checked.peers); err != nil {
		return err
	}
	if err := in.dir.SaveChain(Agent, a.Certificate, a.Issuer, a.Root); err != nil {
		return err
	}
	return in.dir.markEnrolled(in.info)
}

// restoreTrust saves a fetched trust.json, unless the host still has one. The agent updates that by
// the usual rules.
func (in *inspection) restoreTrust(fetched *identity.Trust) error {
	for _, path := range []string{in.dir.File("trust.json"), in.dir.spare("trust.json")} {
		if err := checkTrust(in, path); !isDamage(err) {
			return err // nil if this copy is intact
		}
	}

	// A forced recovery may have replaced the voters. An agent normally notices that by comparing the
	// new trust.json with its old one, and leaves the quorum. This host has lost the old one, so it
	// would keep voting.
	if in.isFormerVoter(fetched) {
		retired := Retired{
			Message: "this host was no longer a voter when it fetched trust.json again",
			Fenced:  true,
			At:      fleet.InstantOf(in.options.Now().UnixNano()),
		}
		if err := in.dir.Retire(retired); err != nil {
			return err
		}
	}
	return in.dir.SaveTrust(fetched)
}

// isFormerVoter reports whether the host has a quorum key and a Raft log, but is not a voter in trust.
func (in *inspection) isFormerVoter(trust *identity.Trust) bool {
	key, err := in.dir.loadKey(Quorum)
	if err != nil {
		return false
	}
	return HasLog(in.dir.path) && !trust.IsVoter(in.info.Node, key.Public())
}
