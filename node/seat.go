package node

import (
	"fmt"
	"sync/atomic"
	"time"

	"fleet/node/cluster/crosscheck"
	"fleet/node/cluster/enrol"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/peer/rpc"
	"fleet/node/spec/warning"
)

// settling is how long after its certificates came a host may be missing in
// Raft's configuration without having been in it: it is just being put there.
const settling = 2 * time.Minute

// seat decides whether this host still belongs to the quorum.
type seat struct {
	*system

	quorumEnd chan string // why the quorum half is to end
	retired   atomic.Pointer[enrol.Retired]
	fenced    atomic.Pointer[fleet.Warning] // nil unless the quorum store of this host was refused
}

// fence lets this host run on as an agent whose store was refused: it has no
// part in the quorum and shows no quorum certificate, but whoever mends it still
// reaches it.
func (st *seat) fence(err error) {
	st.quorumTLS.Store(nil)
	next := crosscheck.ReplaceText(st.Name())
	st.fenced.Store(new(warning.QuorumStoreRefused.With(err, next)))
	st.log.Error("this host does not vote: its quorum store is refused", "err", err, "next", next)
	st.endFenced(st.trust.Load())
}

// followTrust is what a host with a quorum half does about another trust.json;
// held is nil at its start. It must not wait for parts of the member: one of
// them calls it.
func (st *seat) followTrust(held, next *identity.Trust) {
	st.beats.Kick() // other voters may have to be heard; who is out of the quorum hears of it
	m := st.member.Load()
	if m == nil {
		st.endFenced(next)
		return
	}
	if held != nil && (next.Epoch > held.Epoch || next.Rivals(held)) && !next.IsVoter(st.info.Node, m.key.Public()) {
		st.endMember(m, fencedText(next))
		return
	}
	if next.IsVoter(st.info.Node, m.key.Public()) {
		m.settled.Store(true)
	}
	if err := m.followIssuer(next); err != nil {
		st.log.Error("new issuing key not taken into use", "err", err)
	}
}

func fencedText(trust *identity.Trust) string {
	return fmt.Sprintf(fleet.ReasonRecovered+" by force without this host, as epoch %d; changes that only the former voters had are lost", trust.Epoch)
}

// seated reports whether this host's quorum half was given its place in Raft's
// configuration. A leader that does not find it there afterwards means that it was
// taken out; before, only that it is just being put there, which is over after
// settling, and was for a host that was started anew.
func (st *seat) seated(m *member) bool {
	if m == nil {
		return false
	}
	if m.inConfiguration(st.info.Node) {
		m.settled.Store(true)
	}
	return !m.fresh || m.settled.Load() || st.cfg.Now().Sub(m.made) >= settling
}

// heardOutside takes the word of a leader, which was asked when m had its place,
// that Raft's configuration does not name this host any more. The root key must
// have said it first.
func (st *seat) heardOutside(m *member, voter fleet.NodeID, resp *rpc.HeartbeatResponse) {
	if !resp.Outside || resp.Leader != voter || m != st.member.Load() || st.trust.Load().IsVoter(st.info.Node, m.key.Public()) {
		return
	}
	st.endMember(m, "an operator took this host out of the quorum")
}

// endFenced puts a store away that was refused, once trust.json does not name this
// host: it may then get another one.
func (st *seat) endFenced(trust *identity.Trust) {
	if st.fenced.Load() != nil && !st.isVoterBy(trust) {
		st.askEnd("its quorum store was refused, and trust.json does not name it")
	}
}

// isVoterBy reports whether a trust.json names this host with the quorum key that
// lies here, whether or not it is in use.
func (st *seat) isVoterBy(trust *identity.Trust) bool {
	id, err := st.dir.LoadIdentity(enrol.Quorum)
	return err == nil && trust.IsVoter(st.info.Node, id.Key.Public())
}

// endMember asks runQuorumEnd to end the quorum half.
func (st *seat) endMember(m *member, why string) {
	m.ending.Store(true)
	st.askEnd(why)
}

func (st *seat) askEnd(why string) {
	select {
	case st.quorumEnd <- why:
	default: // asked for already
	}
}

func (st *seat) retire(why string) error {
	r := enrol.Retired{Message: why, Fenced: fleet.VoterFenced.In(why), At: fleet.InstantOf(st.cfg.Now().UnixNano())}
	if err := st.dir.Retire(r); err != nil {
		return fmt.Errorf("leave the quorum: %w", err)
	}
	st.retired.Store(&r)
	st.log.Warn("this host is of the quorum no more", "reason", why)
	return nil
}

// candidate makes this host's request to become a voter, or as a voter to issue
// with a new key.
func (st *seat) candidate(newIssuer bool) ([]byte, error) {
	quorumKey, err := st.dir.LoadOrCreateKey(enrol.Quorum)
	if err != nil {
		return nil, err
	}
	name := enrol.Issuer
	if newIssuer {
		if st.member.Load() == nil {
			return nil, fleet.Errorf(fleet.Conflict, "%s has no issuing key: it is not a voter", st.Name())
		}
		name = enrol.NextIssuer
	}
	issuerKey, err := st.dir.LoadOrCreateKey(name)
	if err != nil {
		return nil, err
	}
	return identity.NewCandidate(identity.Candidate{
		Fleet: st.info.Fleet, Node: st.info.Node, Quorum: quorumKey.Public(), Issuer: issuerKey.Public(),
	}, st.key, quorumKey, issuerKey)
}

// fingerprint is what a person compares before the root key signs for this host.
func (st *seat) fingerprint() (string, error) {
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
