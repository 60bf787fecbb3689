package node

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"time"

	"fleet/node/cluster/enrol"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/peer/rpc"
)

// This file renews the certificate and the node record of this host.

// renewCheck is how often a host looks whether its certificate is due.
const renewCheck = time.Hour

// runRenewal renews the certificate and the node record when two thirds of the
// certificate's life have passed.
func (n *Node) runRenewal(ctx context.Context) error {
	select {
	case <-ctx.Done():
		return nil
	case <-n.life.Ready():
	}
	wait := time.Duration(0)
	for {
		changed := n.TrustChanged()
		if wait > time.Minute && !n.trust.Load().Issuer(n.issuedBy(), n.cfg.Now()) {
			// Its certificate counts no more. For a moment the voters still hear
			// it; after that it asks as a host does that was off (removed.go).
			wait = time.Duration(fleet.Sum([]byte(n.info.Node))[2]) * (trustGrace / 2) / 256
		}
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(wait):
		case <-changed:
			continue
		}
		wait = renewCheck
		if err := n.renewCertificate(ctx); err != nil {
			n.log.Warn("certificate not renewed", "err", err)
			wait = time.Minute
		}
	}
}

// RenewalDue reports whether a certificate valid from notBefore to notAfter is
// to be renewed: after two thirds of its life, spread by up to a sixth that
// depends on the host, so that hosts enrolled together do not renew together.
func RenewalDue(node fleet.NodeID, notBefore, notAfter, now time.Time) bool {
	life := notAfter.Sub(notBefore)
	spread := time.Duration(fleet.Sum([]byte(node))[0]) * (life / 6) / 256
	return now.After(notBefore.Add(life*2/3 + spread))
}

func (n *Node) renewCertificate(ctx context.Context) error {
	leaf, now := n.agentTLS.Load().Leaf, n.cfg.Now()
	if !RenewalDue(n.info.Node, leaf.NotBefore, leaf.NotAfter, now) && !issuerDue(n.info.Node, n.trust.Load(), n.issuedBy(), now) {
		return nil
	}
	return n.renewRecord(ctx)
}

// issuerDue reports whether a certificate is to be renewed because the key that
// issued it is being taken out of use: from a day after that on, spread over
// three days by the host. The key counts for seven (enrol.IssuerOverlap).
func issuerDue(node fleet.NodeID, trust *identity.Trust, issuer fleet.PublicKey, now time.Time) bool {
	for _, i := range trust.Issuers {
		if i.Key == issuer {
			spread := time.Duration(fleet.Sum([]byte(node))[1]) * (3 * 24 * time.Hour) / 256
			return i.Until != 0 && now.After(time.Unix(0, i.Until).Add(24*time.Hour-enrol.IssuerOverlap+spread))
		}
	}
	return true
}

// issuedBy is the key that issued this host's certificate.
func (n *Node) issuedBy() fleet.PublicKey {
	chain := n.agentTLS.Load().Certificate
	if len(chain) < 2 {
		return fleet.PublicKey{}
	}
	cert, err := x509.ParseCertificate(chain[1])
	if err != nil {
		return fleet.PublicKey{}
	}
	key, err := identity.CertificateKey(cert)
	if err != nil {
		return fleet.PublicKey{}
	}
	return key
}

// renewRecord fetches a certificate and a node record of now. A record's epoch is
// the second in which it was made, so that it outranks all before it.
func (n *Node) renewRecord(ctx context.Context) error {
	var failures []error
	for _, voter := range n.Voters() {
		resp, err := rpc.MethodRenew.Call(ctx, n.rpc, rpc.QuorumHost(voter), &rpc.Empty{})
		if err == nil {
			err = n.install(resp)
		}
		if err == nil {
			n.log.Info("certificate renewed", "peer", voter)
			return nil
		}
		failures = append(failures, fmt.Errorf("%s: %w", voter, err))
	}
	return errors.Join(failures...)
}

// install takes a renewed certificate into use.
func (n *Node) install(resp *rpc.RenewResponse) error {
	root := resp.Root
	if root == nil {
		root = n.info.RootCertificate
	}
	chain, err := parseChain(resp.Certificate, resp.Issuer, root)
	if err != nil {
		return err
	}
	peer, err := identity.VerifyChain(chain, n.info.Fleet, n.cfg.Now())
	if err != nil {
		return err
	}
	if peer.Key != n.key.Public() || peer.Role != fleet.RoleAgent {
		return fleet.Errorf(fleet.Invalid, "the renewed certificate is for another key")
	}
	if err := n.dir.SaveChain(enrol.Agent, resp.Certificate, resp.Issuer, root); err != nil {
		return err
	}
	cert := identity.TLSCertificate(n.key, resp.Certificate, resp.Issuer, root)
	n.agentTLS.Store(&cert)
	n.setRecord(resp.NodeRecord)
	return nil
}

// setRecord takes a new node record of this host into use.
func (n *Node) setRecord(b []byte) {
	r, err := n.verified(b)
	if err != nil || r.Node != n.info.Node {
		n.log.Warn("node record not taken", "err", err)
		return
	}
	if err := n.dir.SaveNodeRecord(b); err != nil {
		n.log.Warn("node record not written down", "err", err)
	}
	n.record.Store(&b)
	if ring := n.ringRef.Load(); ring != nil {
		if err := ring.UpdateRecord(); err != nil && fleet.KindOf(err) != fleet.Conflict { // a new address: a new ring is being made
			n.log.Warn("node record not gossiped", "err", err)
		}
	}
}

// issuing is what this host signs the certificates of agents with.
func (m *member) issuing() (*enrol.Issuing, error) {
	store := m.fsm.Store()
	trust, issuer := store.Trust(), m.issuer.Load()
	if trust == nil || !trust.Issuer(issuer.Key.Public(), m.n.cfg.Now()) {
		return nil, fleet.Errorf(fleet.Unavailable, "this host is not a voter yet: its issuing key is not in trust.json")
	}
	info := store.Fleet()
	return &enrol.Issuing{
		FleetName: info.Name, Key: issuer.Key, Issuer: issuer.Chain[0], Root: issuer.Chain[len(issuer.Chain)-1],
		Trust: trust.Raw(), LegacyTrust: trust.Legacy().Raw(), RootPin: trust.Succession.Pin(), GossipKeys: store.GossipKeys().Raw(),
	}, nil
}

// renew signs a new certificate for a host whose row stands.
func (m *member) renew(_ context.Context, peer identity.Peer, _ *rpc.Empty) (*rpc.RenewResponse, error) {
	row := m.fsm.Store().Node(peer.Node)
	if row == nil {
		return nil, m.noRow(peer.Node)
	}
	issuing, err := m.issuing()
	if err != nil {
		return nil, err
	}
	certificate, record, err := issuing.Certify(row, m.n.cfg.Now())
	if err != nil {
		return nil, err
	}
	return &rpc.RenewResponse{Certificate: certificate, Issuer: issuing.Issuer, Root: issuing.Root, NodeRecord: record}, nil
}

// parseChain parses certificates, leaf first.
func parseChain(ders ...[]byte) ([]*x509.Certificate, error) {
	chain := make([]*x509.Certificate, len(ders))
	for i, der := range ders {
		cert, err := x509.ParseCertificate(der)
		if err != nil {
			return nil, fleet.Errorf(fleet.Invalid, "cannot parse certificate: %w", err)
		}
		chain[i] = cert
	}
	return chain, nil
}
