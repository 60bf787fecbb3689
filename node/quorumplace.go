package node

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"sync"
	"time"

	"fleet/node/cluster/crosscheck"
	"fleet/node/cluster/enrol"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/peer/rpc"
	"fleet/raftfsm/quorum"
)

// This file is a host's place in the quorum: how it is made a quorum host, takes
// renewed certificates and keys into use, and how it stops being one.
//
// A host is out of the quorum when the root key says so (trust.json does not
// name it) and the change is complete (Raft's configuration does not name it
// either). The second it is told by the leader, in the answer to a heartbeat,
// because the others do not speak Raft with it any more. Until then it goes on
// voting: its vote may be needed to complete the change.
//
// A fleet that was recovered by force is another matter: in the new epoch no
// change has to be completed, and two voters who come back would, by their own
// log, be a majority. So a host that learns of a newer epoch which does not name
// it ends its part at once, and a host that starts asks the others first.

const (
	// settling is how long after its certificates came a host may be missing in
	// Raft's configuration without having been in it: it is just being put there.
	settling = 2 * time.Minute

	// fenceTime bounds the question to other voters before this one takes part.
	fenceTime = 3 * time.Second

	// tellEvery is how often a leader tells former voters of the trust.json that
	// does not name them, until they have it.
	tellEvery = 5 * time.Second
	tellTime  = 3 * time.Second

	// silentEvery is how often a leader asks after voters that do not answer it.
	silentEvery = 10 * time.Second

	tellAtOnce = 64 // hosts that are told at a time
	seekHosts  = 3  // hosts of the ring that are asked at a time
)

// followTrust is what a host with a quorum half does about another trust.json;
// held is nil at its start. It must not wait for parts of the member: one of
// them calls it.
func (n *Node) followTrust(held, next *identity.Trust) {
	n.beats.Kick() // other voters may have to be heard; who is out of the quorum hears of it
	m := n.member.Load()
	if m == nil {
		n.endFenced(next)
		return
	}
	if held != nil && (next.Epoch > held.Epoch || next.Rivals(held)) && !next.IsVoter(n.info.Node, m.key.Public()) {
		n.endMember(m, fencedText(next))
		return
	}
	if next.IsVoter(n.info.Node, m.key.Public()) {
		m.settled.Store(true)
	}
	if err := m.followIssuer(next); err != nil {
		n.log.Error("new issuing key not taken into use", "err", err)
	}
}

func fencedText(trust *identity.Trust) string {
	return fmt.Sprintf(fleet.ReasonRecovered+" or restored without this host, as epoch %d; changes that only the former voters had are lost", trust.Epoch)
}

// seated reports whether this host's quorum half was given its place in Raft's
// configuration. A leader that does not find it there afterwards means that it was
// taken out; before, only that it is just being put there, which is over after
// settling, and was for a host that was started anew.
func (n *Node) seated(m *member) bool {
	if m == nil {
		return false
	}
	if m.inConfiguration(n.info.Node) {
		m.settled.Store(true)
	}
	return !m.fresh || m.settled.Load() || n.cfg.Now().Sub(m.made) >= settling
}

// heardOutside takes the word of a leader, which was asked when m had its place,
// that Raft's configuration does not name this host any more. The root key must
// have said it first.
func (n *Node) heardOutside(m *member, voter fleet.NodeID, resp *rpc.HeartbeatResponse) {
	if !resp.Outside || resp.Leader != voter || m != n.member.Load() || n.trust.Load().IsVoter(n.info.Node, m.key.Public()) {
		return
	}
	n.endMember(m, "an operator took this host out of the quorum")
}

// endFenced puts a store away that was refused, once trust.json does not name this
// host: it may then get another one.
func (n *Node) endFenced(trust *identity.Trust) {
	if n.fenced.Load() != nil && !n.isVoterBy(trust) {
		n.askEnd("its quorum store was refused, and trust.json does not name it")
	}
}

// isVoterBy reports whether a trust.json names this host with the quorum key that
// lies here, whether or not it is in use.
func (n *Node) isVoterBy(trust *identity.Trust) bool {
	id, err := n.dir.LoadIdentity(enrol.Quorum)
	return err == nil && trust.IsVoter(n.info.Node, id.Key.Public())
}

// endMember asks runQuorumEnd to end the quorum half.
func (n *Node) endMember(m *member, why string) {
	m.ending.Store(true)
	n.askEnd(why)
}

func (n *Node) askEnd(why string) {
	select {
	case n.quorumEnd <- why:
	default: // asked for already
	}
}

// runQuorumEnd ends the quorum half of this host when that is asked for.
func (n *Node) runQuorumEnd(ctx context.Context) error {
	for {
		select {
		case <-ctx.Done():
			return nil
		case why := <-n.quorumEnd:
			if err := n.leaveQuorum(why); err != nil {
				return err
			}
		}
	}
}

// leaveQuorum ends the quorum half: from the first line on no new connection
// finds it, then its parts end, then its keys and its log are put away. The host
// goes on as an ordinary one.
func (n *Node) leaveQuorum(why string) error {
	n.installMu.Lock()
	defer n.installMu.Unlock()
	m := n.member.Load()
	if m == nil {
		if n.fenced.Load() == nil || n.isVoterBy(n.trust.Load()) {
			return nil
		}
		err := n.retire(why)
		n.fenced.Store(nil)
		return err
	}
	if n.trust.Load().IsVoter(n.info.Node, m.key.Public()) {
		m.ending.Store(false)
		return nil
	}
	n.member.Store(nil)
	n.quorumTLS.Store(nil)
	m.abandon.Store(true)
	m.cancel()
	m.running.Wait()
	n.recheck()
	return n.retire(why)
}

func (n *Node) retire(why string) error {
	r := enrol.Retired{Message: why, Fenced: fleet.VoterFenced.In(why), At: fleet.InstantOf(n.cfg.Now().UnixNano())}
	if err := n.dir.Retire(r); err != nil {
		return fmt.Errorf("leave the quorum: %w", err)
	}
	n.retired.Store(&r)
	n.log.Warn("this host is of the quorum no more", "reason", why)
	return nil
}

// recoveredWithout asks the other voters and some hosts, before this host takes part in the quorum,
// whether the fleet was recovered without it; an only voter, who would decide at
// once, asks the former ones. Without an answer it takes part: voters who are all
// down and start again one by one must find together.
func (n *Node) recoveredWithout() bool {
	before := n.trust.Load()
	others := n.Voters()
	if len(others) == 1 {
		for _, i := range before.Issuers {
			others = append(others, i.Node)
		}
	}
	slices.Sort(others)
	ctx, cancel := context.WithTimeout(n.life.Context(), fenceTime)
	defer cancel()
	var wg sync.WaitGroup
	hosts := slices.DeleteFunc(n.others(), before.HasVoter)
	wg.Go(func() {
		ctx, cancel := context.WithTimeout(ctx, fenceTime/3) // some are usually offline
		defer cancel()
		n.swapTrustWithSome(ctx, hosts)
	})
	for _, id := range slices.Compact(others) {
		if id == n.info.Node {
			continue
		}
		wg.Go(func() {
			// After weeks away this host's certificates count nowhere but at the door.
			if n.exchangeTrust(ctx, n.rpc, rpc.QuorumHost(id)) != nil && !n.swapTrust(ctx, id) {
				_, _, _ = n.askDoor(ctx, id) // one that does not answer says nothing
			}
		})
	}
	wg.Wait()
	now := n.trust.Load()
	if now.Epoch <= before.Epoch {
		return false
	}
	if n.isVoterBy(now) {
		return false
	}
	n.quorumTLS.Store(nil)
	if err := n.retire(fencedText(now)); err != nil {
		n.life.Fatal(err)
	}
	return true
}

// followIssuer takes a waiting issuing key into use once trust.json names it.
func (m *member) followIssuer(trust *identity.Trust) error {
	m.issuerMu.Lock()
	defer m.issuerMu.Unlock()
	next, err := m.n.dir.LoadIdentity(enrol.NextIssuer)
	if err != nil {
		return nil //nolint:nilerr // none waits, or it has no certificate yet
	}
	if !slices.Contains(trust.Issuers, identity.TrustIssuer{Node: m.n.info.Node, Key: next.Key.Public()}) {
		return nil
	}
	if err := m.n.dir.UseNextIssuer(); err != nil {
		return err
	}
	m.issuer.Store(next)
	m.n.log.Info("new issuing key in use", "key", next.Key.Public().Fingerprint())
	return nil
}

// checkRoomForLog fails if an ordinary host could not create a Raft log.
func (n *Node) checkRoomForLog() error {
	if n.member.Load() != nil {
		return nil
	}
	if n.diskIsFull() {
		return fleet.Errorf(fleet.Conflict, "%s cannot become a voter: the disk containing %s is full", n.Name(), n.dir.Path()).
			WithHint("free some space on %s, then try again", n.Name())
	}
	entries, _ := os.ReadDir(n.dir.File("quorum")) // usually it does not exist
	for _, e := range entries {
		if name := "quorum/" + e.Name(); !enrol.Owns(name) && !enrol.Owns(name+"/") && !enrol.HasLog(n.dir.Path()) {
			return fleet.Errorf(fleet.Conflict, "%s cannot become a voter: %s has files that fleet did not create", n.Name(), n.dir.File("quorum")).
				WithHint("move that directory away, then try again")
		}
	}
	return nil
}

// candidate makes this host's request to become a voter, or as a voter to issue
// with a new key.
func (n *Node) candidate(newIssuer bool) ([]byte, error) {
	quorumKey, err := n.dir.LoadOrCreateKey(enrol.Quorum)
	if err != nil {
		return nil, err
	}
	name := enrol.Issuer
	if newIssuer {
		if n.member.Load() == nil {
			return nil, fleet.Errorf(fleet.Conflict, "%s has no issuing key: it is not a voter", n.Name())
		}
		name = enrol.NextIssuer
	}
	issuerKey, err := n.dir.LoadOrCreateKey(name)
	if err != nil {
		return nil, err
	}
	return identity.NewCandidate(identity.Candidate{
		Fleet: n.info.Fleet, Node: n.info.Node, Quorum: quorumKey.Public(), Issuer: issuerKey.Public(),
	}, n.key, quorumKey, issuerKey)
}

// fingerprint is what a person compares before the root key signs for this host.
func (n *Node) fingerprint() (string, error) {
	b, err := n.candidate(false)
	if err != nil {
		return "", err
	}
	c, err := identity.ParseCandidate(b)
	if err != nil {
		return "", err
	}
	return c.Fingerprint(), nil
}

// installQuorum makes this host eligible, or gives a quorum host other
// certificates. They prove themselves: the root key signed them for keys that
// lie here.
func (n *Node) installQuorum(_ context.Context, req *rpc.InstallQuorumRequest) error {
	// First the trust.json of the quorum that it is to be of: a host that learned
	// afterwards that the fleet was recovered would take itself for fenced.
	if err := n.setTrust(req.Trust); err != nil {
		return err
	}
	n.installMu.Lock()
	defer n.installMu.Unlock()
	now := n.cfg.Now()
	key, err := n.dir.LoadOrCreateKey(enrol.Quorum)
	if err != nil {
		return err
	}
	if err := identity.CheckIssued(req.QuorumCert, n.rootCertificate(), fleet.RoleQuorum, n.info.Node, key.Public(), now); err != nil {
		return err
	}
	issuer, err := n.issuerOf(req.IssuerCert, now)
	if err != nil {
		return err
	}
	m := n.member.Load()
	if m != nil && m.ending.Load() {
		return fleet.Errorf(fleet.Unavailable, "%s is leaving the quorum and removing its voter keys", n.Name()).WithHint("run the command again")
	}
	if m == nil && !n.isVoterBy(n.Trust()) {
		if err := crosscheck.BeginUnconfirmed(n.File(crosscheck.UnconfirmedFile), n.Trust()); err != nil {
			return err
		}
	}
	if m == nil && !n.cfg.Memory {
		if err := quorum.Create(n.dir.File("quorum"), false, n.info.Node); err != nil && fleet.KindOf(err) != fleet.Conflict {
			return err
		}
	}
	if err := errors.Join(
		n.dir.SaveChain(issuer, req.IssuerCert, n.rootCertificate()),
		n.dir.SaveChain(enrol.Quorum, req.QuorumCert, n.rootCertificate())); err != nil {
		return err
	}
	id, err := n.dir.LoadIdentity(enrol.Quorum)
	if err != nil {
		return err
	}
	cert := id.TLS()
	n.quorumTLS.Store(&cert)
	if m == nil {
		if err := n.dir.ForgetRetired(); err != nil {
			return err
		}
		n.retired.Store(nil)
		if err := n.startMember(true); err != nil {
			if n.fenced.Load() != nil {
				n.quorumTLS.Store(nil)
			}
			return err
		}
		n.fenced.Store(nil)
		return nil
	}
	n.log.Info("quorum certificate renewed", "until", cert.Leaf.NotAfter)
	if issuer == enrol.Issuer {
		renewed, err := n.dir.LoadIssuer()
		if err != nil {
			return err
		}
		m.issuer.Store(renewed)
		return nil
	}
	return m.followIssuer(n.trust.Load()) // a repeated request: trust.json may name it already
}

// rootCertificate returns the certificate of the current root key.
func (n *Node) rootCertificate() []byte {
	return n.Trust().Succession.CertificateOr(n.info.RootCertificate)
}

// issuerOf is the name of the issuing key here that a certificate is for.
func (n *Node) issuerOf(der []byte, now time.Time) (name string, err error) {
	for _, name = range []string{enrol.Issuer, enrol.NextIssuer} {
		var key identity.PrivateKey
		if name == enrol.Issuer {
			key, err = n.dir.LoadOrCreateKey(name)
		} else {
			key, err = identity.LoadKey(n.dir.File("keys/" + name + ".key"))
		}
		if err == nil {
			if err = identity.CheckIssued(der, n.rootCertificate(), fleet.RoleIssuer, n.info.Node, key.Public(), now); err == nil {
				return name, nil
			}
		}
	}
	return "", fleet.Errorf(fleet.Invalid, "the issuing certificate does not match any key on this host")
}
