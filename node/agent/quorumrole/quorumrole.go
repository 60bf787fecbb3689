// Package quorumrole decides when this host must leave the quorum, remembers why it does not vote,
// and builds its request to become a voter. Package membership acts on these decisions.
//
// trust.json is the signed list of voters. A host leaves the quorum only once that list omits it,
// and one of these has happened:
//
//   - An operator removed it from the quorum (HandleRaftRemoval).
//   - The fleet was recovered without it, which starts a new epoch of trust.json (FollowTrust).
//   - Its Raft store is unusable (Fence).
//
// In the last two cases the host is called fenced, because it must not vote with its Raft log.
package quorumrole

import (
	"cmp"
	"fmt"
	"log/slog"
	"sync/atomic"
	"time"

	"fleet/node/agent/raftmember"
	"fleet/node/agent/self"
	"fleet/node/cluster/enrollment"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/peer/presence"
	"fleet/node/peer/rpc"
	"fleet/node/spec/warning"
	"fleet/raftfsm/entry"
)

// Config lists what a Role needs.
type Config struct {
	Self    *self.Host
	Member  raftmember.Current
	Beats   *presence.Beats
	Level   uint32              // overrides the release's feature level, for tests
	Retired *enrollment.Retired // saved by an earlier run, or nil
	Now     func() time.Time
	Logger  *slog.Logger
}

// Role tracks whether this host still belongs to the quorum.
type Role struct {
	cfg Config

	quorumEnd chan Ending                        // receives the reason to leave the quorum
	Retired   atomic.Pointer[enrollment.Retired] // nil unless this host has left the quorum
	Fenced    atomic.Pointer[fleet.Warning]      // nil unless this host's Raft store was rejected
}

// New returns a Role.
func New(cfg Config) *Role {
	r := &Role{cfg: cfg, quorumEnd: make(chan Ending, 1)}
	r.Retired.Store(cfg.Retired)
	return r
}

// Fence keeps this host running as a plain agent after its Raft store was rejected. The host
// does not vote or present a quorum certificate, but operators can still reach it to repair
// it.
func (r *Role) Fence(err error) {
	r.cfg.Self.SetQuorumCert(nil)
	remedy := r.cfg.Self.Dir().ReplaceStoreHint(r.cfg.Self.Name(), r.cfg.Self.Trust())
	r.Fenced.Store(new(warning.QuorumStoreRefused.With(err, remedy)))
	r.cfg.Logger.Error("this host does not vote: its Raft store is unusable", "err", err, "next", remedy)
	r.retireFencedStore(r.cfg.Self.Trust())
}

// FollowTrust updates the quorum membership after trust.json changes; previous is nil at startup.
// It must not wait for the member's components, because one of them calls it.
func (r *Role) FollowTrust(previous, next *identity.Trust) {
	r.cfg.Beats.Kick() // contact any new voters, and find out if this host was removed from the quorum

	m := r.cfg.Member()
	if m == nil {
		r.retireFencedStore(next)
		return
	}

	isVoter := next.IsVoter(r.cfg.Self.ID(), m.Key.Public())
	if followsRecovery(previous, next) && !isVoter {
		r.EndMember(m, FencedBy(next))
		return
	}

	if isVoter {
		m.MarkSettled()
	}
	if err := m.FollowIssuer(next); err != nil {
		r.cfg.Logger.Error("cannot switch to the new issuing key", "err", err)
	}
}

// followsRecovery reports whether the fleet was recovered between two versions of trust.json.
// A recovery raises the epoch. Two independent recoveries can reach the same epoch with different
// voters, and their files are then rivals.
func followsRecovery(previous, next *identity.Trust) bool {
	if previous == nil {
		return false
	}
	return next.Epoch > previous.Epoch || next.Rivals(previous)
}

// FirstEpoch is the epoch of a fleet that was never recovered.
const FirstEpoch = 1

// An Ending is the reason why a host leaves the quorum.
type Ending struct {
	Message string
	Fenced  bool // see enrollment.Retired
}

// FencedBy returns the Ending after a forced recovery without this host.
func FencedBy(trust *identity.Trust) Ending {
	const format = fleet.ReasonRecovered + " by force without this host, as epoch %d; changes that only the former voters had are lost"
	return Ending{Message: fmt.Sprintf(format, trust.Epoch), Fenced: true}
}

// HandleRaftRemoval leaves the quorum if the leader reports that this host is no longer in the
// Raft configuration, and trust.json already omits it. The heartbeat must have been sent after
// m was added to Raft.
func (r *Role) HandleRaftRemoval(m *raftmember.Member, voter fleet.NodeID, resp *rpc.HeartbeatResponse) {
	removedByLeader := resp.Outside && resp.Leader == voter
	if !removedByLeader {
		return
	}
	if m != r.cfg.Member() { // the response is about an earlier membership
		return
	}
	if r.cfg.Self.Trust().IsVoter(r.cfg.Self.ID(), m.Key.Public()) {
		return
	}
	r.EndMember(m, Ending{Message: "an operator removed this host from the quorum"})
}

// retireFencedStore retires a rejected Raft store once trust.json omits this host, so that the host
// can be given a new one.
func (r *Role) retireFencedStore(trust *identity.Trust) {
	if r.Fenced.Load() != nil && !r.mayBeVoterBy(trust) {
		r.askEnd(Ending{Message: "its Raft store was unusable, and trust.json no longer lists it as a voter"})
	}
}

// IsVoterBy reports whether trust lists this host with the quorum key on its disk, whether or
// not that key is in use.
func (r *Role) IsVoterBy(trust *identity.Trust) bool {
	id, err := r.cfg.Self.Dir().LoadIdentity(enrollment.Quorum)
	return err == nil && trust.IsVoter(r.cfg.Self.ID(), id.Key.Public())
}

// EndRequests returns the channel that receives each reason to leave the quorum.
func (r *Role) EndRequests() <-chan Ending { return r.quorumEnd }

// EndMember asks the reader of EndRequests to stop the quorum services.
func (r *Role) EndMember(m *raftmember.Member, why Ending) {
	m.Ending.Store(true)
	r.askEnd(why)
}

func (r *Role) askEnd(why Ending) {
	select {
	case r.quorumEnd <- why:
	default: // already requested
	}
}

// Retire sets this host's Raft log aside, deletes its quorum keys and records why.
func (r *Role) Retire(why Ending) error {
	retired := enrollment.Retired{
		Message: why.Message,
		Fenced:  why.Fenced,
		At:      fleet.InstantOf(r.cfg.Now().UnixNano()),
	}
	if err := r.cfg.Self.Dir().Retire(retired); err != nil {
		return fmt.Errorf("leave the quorum: %w", err)
	}
	r.Retired.Store(&retired)
	r.cfg.Logger.Warn("this host is no longer a quorum member", "reason", why.Message)
	return nil
}

// Candidate builds this host's request to become a voter or, with newIssuer, to rotate its
// issuing key.
func (r *Role) Candidate(newIssuer bool) ([]byte, error) {
	quorumKey, err := r.cfg.Self.Dir().LoadOrCreateKey(enrollment.Quorum)
	if err != nil {
		return nil, err
	}

	name := enrollment.Issuer
	if newIssuer {
		if r.cfg.Member() == nil {
			return nil, fleet.Errorf(fleet.Conflict, "%s has no issuing key: it is not a voter", r.cfg.Self.Name())
		}
		name = enrollment.NextIssuer
	}
	issuerKey, err := r.cfg.Self.Dir().LoadOrCreateKey(name)
	if err != nil {
		return nil, err
	}

	return identity.NewCandidate(identity.Candidate{
		Fleet:  r.cfg.Self.Fleet(),
		Node:   r.cfg.Self.ID(),
		Quorum: quorumKey.Public(),
		Issuer: issuerKey.Public(),
	}, r.cfg.Self.Key(), quorumKey, issuerKey)
}

// Fingerprint returns the value that an operator verifies before signing this host's keys with
// the root key.
func (r *Role) Fingerprint() (string, error) {
	const newIssuer = false
	b, err := r.Candidate(newIssuer)
	if err != nil {
		return "", err
	}
	c, err := identity.ParseCandidate(b)
	if err != nil {
		return "", err
	}
	return c.Fingerprint(), nil
}

// Level returns the highest feature level that this host is sure to support. While an upgrade
// can still be rolled back, that is the committed level, because the previous binary could not
// read newer log entries.
func (r *Role) Level() uint32 {
	level := cmp.Or(r.cfg.Level, entry.MaxLevel)
	if !r.cfg.Self.UpgradeUnconfirmed() {
		return level
	}
	if m := r.cfg.Member(); m != nil {
		return min(level, m.Store().Features())
	}
	return entry.BaseLevel
}
