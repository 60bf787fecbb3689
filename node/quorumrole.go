package node

import (
	"fmt"
	"sync/atomic"

	"fleet/node/agent/raftmember"
	"fleet/node/cluster/crosscheck"
	"fleet/node/cluster/enrol"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/peer/rpc"
	"fleet/node/spec/warning"
)

// quorumRole tracks whether this host still belongs to the quorum.
type quorumRole struct {
	*system

	quorumEnd chan string // receives the reason to leave the quorum
	retired   atomic.Pointer[enrol.Retired]
	fenced    atomic.Pointer[fleet.Warning] // nil unless this host's Raft store was rejected
}

// fence keeps this host running as a plain agent after its Raft store was rejected. The host
// does not vote or present a quorum certificate, but operators can still reach it to repair
// it.
func (st *quorumRole) fence(err error) {
	st.self.SetQuorumCert(nil)
	next := crosscheck.ReplaceText(st.Name())
	st.fenced.Store(new(warning.QuorumStoreRefused.With(err, next)))
	st.log.Error("this host does not vote: its Raft store is unusable", "err", err, "next", next)
	st.endFenced(st.self.Trust())
}

// followTrust updates the quorum membership after trust.json changes; held is nil at startup.
// It must not wait for the member's components, because one of them calls it.
func (st *quorumRole) followTrust(held, next *identity.Trust) {
	st.beats.Kick() // contact any new voters, and find out if this host was removed from the quorum

	m := st.raftMember()
	if m == nil {
		st.endFenced(next)
		return
	}

	recovered := held != nil && (next.Epoch > held.Epoch || next.Rivals(held))
	if recovered && !next.IsVoter(st.self.ID(), m.Key.Public()) {
		st.endMember(m, fencedText(next))
		return
	}

	if next.IsVoter(st.self.ID(), m.Key.Public()) {
		m.MarkSettled()
	}
	if err := m.FollowIssuer(next); err != nil {
		st.log.Error("cannot switch to the new issuing key", "err", err)
	}
}

func fencedText(trust *identity.Trust) string {
	return fmt.Sprintf(
		fleet.ReasonRecovered+" by force without this host, as epoch %d; changes that only the former voters had are lost",
		trust.Epoch)
}

// handleRaftRemoval leaves the quorum if the leader reports that this host is no longer in the
// Raft configuration, and trust.json already omits it. The heartbeat must have been sent after
// m was added to Raft.
func (st *quorumRole) handleRaftRemoval(m *raftmember.Member, voter fleet.NodeID, resp *rpc.HeartbeatResponse) {
	removedByLeader := resp.Outside && resp.Leader == voter
	if !removedByLeader {
		return
	}
	if m != st.raftMember() { // the response is about an earlier membership
		return
	}
	if st.self.Trust().IsVoter(st.self.ID(), m.Key.Public()) {
		return
	}
	st.endMember(m, "an operator removed this host from the quorum")
}

// endFenced retires a rejected Raft store once trust.json omits this host, so that the host
// can be given a new one.
func (st *quorumRole) endFenced(trust *identity.Trust) {
	if st.fenced.Load() != nil && !st.isVoterBy(trust) {
		st.askEnd("its Raft store was unusable, and trust.json no longer lists it as a voter")
	}
}

// isVoterBy reports whether trust lists this host with the quorum key on its disk, whether or
// not that key is in use.
func (st *quorumRole) isVoterBy(trust *identity.Trust) bool {
	id, err := st.self.Dir().LoadIdentity(enrol.Quorum)
	return err == nil && trust.IsVoter(st.self.ID(), id.Key.Public())
}

// endMember asks runQuorumEnd to stop the quorum services.
func (st *quorumRole) endMember(m *raftmember.Member, why string) {
	m.Ending.Store(true)
	st.askEnd(why)
}

func (st *quorumRole) askEnd(why string) {
	select {
	case st.quorumEnd <- why:
	default: // already requested
	}
}

func (st *quorumRole) retire(why string) error {
	r := enrol.Retired{Message: why, Fenced: fleet.VoterFenced.In(why), At: fleet.InstantOf(st.cfg.Now().UnixNano())}
	if err := st.self.Dir().Retire(r); err != nil {
		return fmt.Errorf("leave the quorum: %w", err)
	}
	st.retired.Store(&r)
	st.log.Warn("this host is no longer a quorum member", "reason", why)
	return nil
}

// candidate builds this host's request to become a voter or, with newIssuer, to rotate its
// issuing key.
func (st *quorumRole) candidate(newIssuer bool) ([]byte, error) {
	quorumKey, err := st.self.Dir().LoadOrCreateKey(enrol.Quorum)
	if err != nil {
		return nil, err
	}

	name := enrol.Issuer
	if newIssuer {
		if st.raftMember() == nil {
			return nil, fleet.Errorf(fleet.Conflict, "%s has no issuing key: it is not a voter", st.Name())
		}
		name = enrol.NextIssuer
	}
	issuerKey, err := st.self.Dir().LoadOrCreateKey(name)
	if err != nil {
		return nil, err
	}

	return identity.NewCandidate(identity.Candidate{
		Fleet:  st.self.Fleet(),
		Node:   st.self.ID(),
		Quorum: quorumKey.Public(),
		Issuer: issuerKey.Public(),
	}, st.self.Key(), quorumKey, issuerKey)
}

// fingerprint returns the value that an operator verifies before signing this host's keys with
// the root key.
func (st *quorumRole) fingerprint() (string, error) {
	b, err := st.candidate(false)
	if err != nil {
		return "", err
	}
	c, err := identity.ParseCandidate(b)
	if err != nil {
		return "", err
	}
	return c.Fingerprint(), nil
}
