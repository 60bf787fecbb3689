package node

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"fleet/node/agent/raftmember"
	"fleet/node/agent/truststore"
	"fleet/node/cluster/enrol"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/peer/rpc"
)

// This file renews the certificate and the node record of this host.

// credentials keeps the agent's certificate and node record valid.
type credentials struct {
	*system

	record  atomic.Pointer[[]byte]
	records identity.SignedRecords // caches verified records
}

// renewCheck is how often a host checks whether its certificate is due for renewal.
const renewCheck = time.Hour

// runRenewal renews the certificate and the node record when two thirds of the
// certificate's life have passed.
func (c *credentials) runRenewal(ctx context.Context) error {
	select {
	case <-ctx.Done():
		return nil
	case <-c.life.Ready():
	}

	wait := time.Duration(0)
	for {
		changed := c.trustStore.TrustChanged()
		if wait > time.Minute && !c.self.Trust().Issuer(c.issuedBy(), c.cfg.Now()) {
			// The certificate's issuer is no longer trusted. Voters accept it for a short grace period;
			// after that the host must renew through the join endpoint (removed.go).
			wait = hostJitter(c.self.ID(), jitterUntrustedIssuer, truststore.Grace/2)
		}

		select {
		case <-ctx.Done():
			return nil
		case <-time.After(wait):
		case <-changed:
			continue
		}

		wait = renewCheck
		if err := c.renewCertificate(ctx); err != nil {
			c.log.Warn("cannot renew the certificate", "err", err)
			wait = time.Minute
		}
	}
}

// Each kind of jitter uses its own byte of the host's hash, so that they are independent.
const (
	jitterRenewal = iota
	jitterRetiringIssuer
	jitterUntrustedIssuer
)

// hostJitter returns a delay of up to limit that is constant for a host and a kind of jitter.
func hostJitter(node fleet.NodeID, kind int, limit time.Duration) time.Duration {
	hash := fleet.Sum([]byte(node))
	return time.Duration(hash[kind]) * limit / 256
}

// RenewalDue reports whether a certificate valid from notBefore to notAfter should be renewed.
// That is after two thirds of its lifetime, plus a per-host jitter of up to a sixth, so that
// hosts enrolled together do not renew together.
func RenewalDue(node fleet.NodeID, notBefore, notAfter, now time.Time) bool {
	life := notAfter.Sub(notBefore)
	spread := hostJitter(node, jitterRenewal, life/6)
	return now.After(notBefore.Add(life*2/3 + spread))
}

func (c *credentials) renewCertificate(ctx context.Context) error {
	leaf := c.self.AgentCert().Leaf
	now := c.cfg.Now()
	expiring := RenewalDue(c.self.ID(), leaf.NotBefore, leaf.NotAfter, now)
	if !expiring && !issuerDue(c.self.ID(), c.self.Trust(), c.issuedBy(), now) {
		return nil
	}
	return c.renewRecord(ctx)
}

// issuedBy returns the key that issued this host's certificate.
func (c *credentials) issuedBy() fleet.PublicKey {
	chain := c.self.AgentCert().Certificate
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

// renewRecord fetches a new certificate and node record. A record's epoch is its creation time
// in seconds, so it supersedes all earlier records.
func (c *credentials) renewRecord(ctx context.Context) error {
	var failures []error
	for _, voter := range c.Voters() {
		resp, err := rpc.MethodRenew.Call(ctx, c.rpc, rpc.QuorumHost(voter), &rpc.Empty{})
		if err == nil {
			err = c.install(resp)
		}
		if err == nil {
			c.log.Info("certificate renewed", "peer", voter)
			return nil
		}
		failures = append(failures, fmt.Errorf("%s: %w", c.fleetView.DisplayName(voter), err))
	}
	return errors.Join(failures...)
}

// install switches to a renewed certificate.
func (c *credentials) install(resp *rpc.RenewResponse) error {
	root := resp.Root
	if root == nil {
		root = c.self.Info().RootCertificate
	}
	chain, err := parseChain(resp.Certificate, resp.Issuer, root)
	if err != nil {
		return err
	}

	peer, err := identity.VerifyChain(chain, c.self.Fleet(), c.cfg.Now())
	if err != nil {
		return err
	}
	if peer.Key != c.self.Key().Public() || peer.Role != fleet.RoleAgent {
		return fleet.Errorf(fleet.Invalid, "the renewed certificate is for another key")
	}

	if err := c.self.Dir().SaveChain(enrol.Agent, resp.Certificate, resp.Issuer, root); err != nil {
		return err
	}
	cert := identity.TLSCertificate(c.self.Key(), resp.Certificate, resp.Issuer, root)
	c.self.SetAgentCert(&cert)
	c.setRecord(resp.NodeRecord)
	return nil
}

// setRecord installs a new node record for this host.
func (c *credentials) setRecord(b []byte) {
	r, err := c.verified(b)
	if err != nil || r.Node != c.self.ID() {
		c.log.Warn("rejected the new node record", "err", err)
		return
	}

	if err := c.self.Dir().SaveNodeRecord(b); err != nil {
		c.log.Warn("cannot save the node record", "err", err)
	}
	c.record.Store(&b)

	if ring := c.ringRef.Load(); ring != nil {
		// Conflict means that the address changed and gossip is restarting.
		if err := ring.UpdateRecord(); err != nil && fleet.KindOf(err) != fleet.Conflict {
			c.log.Warn("cannot gossip the node record", "err", err)
		}
	}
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

// signOwnRecord makes a voter's node record. It needs no quorum.
func (c *credentials) signOwnRecord(m *raftmember.Member) error {
	at := c.cfg.Now()
	key := m.Issuer().Key
	if offset, ok := c.wallClocks.Offset(); ok {
		at = at.Add(offset) // peers validate the record against their own clocks
	}
	if !c.self.Trust().Issuer(key.Public(), at) {
		return fleet.Errorf(fleet.Unavailable, "the issuing key of this host is not in trust.json")
	}

	// Peers keep the record with the higher epoch, and reject epochs far in the future.
	if held := c.record.Load(); held != nil {
		previous, err := c.records.Verify(*held, c.self.Trust(), at)
		if err == nil && int64(previous.Epoch) >= at.Unix() {
			at = time.Unix(int64(previous.Epoch)+1, 0)
		}
	}

	record, err := enrol.SignRecord(key, c.self.ID(), c.addressBook.Address(), Cell, at)
	if err != nil {
		return err
	}
	c.setRecord(record)
	return nil
}

// enrolledAt returns the address that this host had when it last ran.
func (c *credentials) enrolledAt() string {
	if record := c.record.Load(); record != nil {
		if r, err := identity.ParseNodeRecord(*record); err == nil {
			return r.Addr.String()
		}
	}
	if at := c.addressBook.Places.Of(c.self.ID()); len(at) > 0 {
		return at[0]
	}
	return ""
}

// recordCurrent reports whether this host's node record is valid and has its current address.
func (c *credentials) recordCurrent() bool {
	record := c.record.Load()
	if record == nil {
		return false
	}
	r, err := c.verified(*record)
	return err == nil && r.Addr.String() == c.addressBook.Address()
}

// verified parses a node record and checks that it is currently valid.
func (c *credentials) verified(record []byte) (identity.NodeRecord, error) {
	return c.records.Verify(record, c.self.Trust(), c.cfg.Now())
}

// signedRecord reports whether this voter's node record is signed by its own issuing key.
// Peers accept only such a record from an unauthenticated sender. The record that comes with a
// new certificate or a committed address is signed by the leader's key.
func (c *credentials) signedRecord() bool {
	r, err := c.verified(*c.record.Load())
	return err == nil && signedItself(c.self.Trust(), &r)
}

// signedItself reports whether a voter's node record could have been signed by its own issuing key.
func signedItself(trust *identity.Trust, r *identity.NodeRecord) bool {
	return slices.ContainsFunc(trust.Issuers, func(i identity.TrustIssuer) bool {
		id := i.Key.ID()
		return i.Node == r.Node && [4]byte(id[:4]) == r.Issuer
	})
}
