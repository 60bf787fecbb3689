// Package hostcert renews the certificate and the node record of this host.
//
// The certificate authenticates the host's connections. The node record is a signed statement of its
// ID and address, for gossip. Both are signed by a voter's issuing key, and trust.json lists the
// issuing keys that hosts accept.
package hostcert

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"sync/atomic"
	"time"

	"fleet/gossip"
	"fleet/node/agent/addressbook"
	"fleet/node/agent/fleetview"
	"fleet/node/agent/self"
	"fleet/node/agent/truststore"
	"fleet/node/cluster/enrollment"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/lifecycle"
	"fleet/node/peer/presence"
	"fleet/node/peer/rpc"
	"fleet/node/protocol/voterplan"
)

// Config lists what Credentials needs.
type Config struct {
	Self       *self.Host
	View       *fleetview.View
	Addresses  *addressbook.Book
	Trust      *truststore.Store
	Life       *lifecycle.Life
	RPC        *rpc.Client         // uses the agent identity
	Ring       func() *gossip.Ring // returns nil while this host is not gossiping
	WallClocks *presence.Clock     // the voters' wall clocks
	Record     []byte              // the node record saved by the last run, or nil
	Now        func() time.Time
	Logger     *slog.Logger
}

// Credentials keeps the agent's certificate and node record valid.
type Credentials struct {
	cfg Config

	record  atomic.Pointer[[]byte]
	records identity.SignedRecords // caches verified records
}

// New returns the Credentials of a host.
func New(cfg Config) *Credentials {
	c := &Credentials{cfg: cfg}
	if cfg.Record != nil {
		c.record.Store(&cfg.Record)
	}
	return c
}

// renewCheck is how often a host checks whether its certificate is due for renewal.
const renewCheck = time.Hour

// renewRetry is the delay after a failed renewal.
const renewRetry = time.Minute

// Run renews the certificate and the node record when two thirds of the
// certificate's life have passed.
func (c *Credentials) Run(ctx context.Context) error {
	select {
	case <-ctx.Done():
		return nil
	case <-c.cfg.Life.Ready():
	}

	wait := time.Duration(0) // the first check is immediate
	for {
		changed := c.cfg.Trust.TrustChanged()

		// A new trust.json restarts the wait, and may have dropped the certificate's issuer. Voters
		// then accept the certificate only for a short grace period, so renew it in the first half.
		// After that period, the host must renew through the join endpoint (package departure).
		renewsSoon := wait <= renewRetry
		if !renewsSoon && !c.issuerIsTrusted() {
			wait = hostJitter(c.cfg.Self.ID(), jitterUntrustedIssuer, truststore.Grace/2)
		}

		select {
		case <-ctx.Done():
			return nil
		case <-changed:
			// Check the issuer again.
		case <-time.After(wait):
			wait = c.renewIfDue(ctx)
		}
	}
}

// issuerIsTrusted reports whether trust.json still accepts the key that issued this host's certificate.
func (c *Credentials) issuerIsTrusted() bool {
	return c.cfg.Self.Trust().Issuer(c.IssuedBy(), c.cfg.Now())
}

// renewIfDue renews the certificate if it or its issuer expires soon. It returns the time until the next check.
func (c *Credentials) renewIfDue(ctx context.Context) time.Duration {
	leaf := c.cfg.Self.AgentCert().Leaf
	now := c.cfg.Now()
	expiring := RenewalDue(c.cfg.Self.ID(), leaf.NotBefore, leaf.NotAfter, now)
	if !expiring && !IssuerDue(c.cfg.Self.ID(), c.cfg.Self.Trust(), c.IssuedBy(), now) {
		return renewCheck
	}

	if err := c.RenewRecord(ctx); err != nil {
		c.cfg.Logger.Warn("cannot renew the certificate", "err", err)
		return renewRetry
	}
	return renewCheck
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

// IssuerDue reports whether a certificate should be renewed because its issuing key is being
// retired. Renewals start one day after the rotation and are spread over three days. The old
// key stays valid for seven days (voterplan.IssuerOverlap).
func IssuerDue(node fleet.NodeID, trust *identity.Trust, issuer fleet.PublicKey, now time.Time) bool {
	const day = 24 * time.Hour
	for _, listed := range trust.Issuers {
		if listed.Key != issuer {
			continue
		}
		if listed.Until == 0 { // the key is not being retired
			return false
		}

		rotatedAt := time.Unix(0, listed.Until).Add(-voterplan.IssuerOverlap)
		spread := hostJitter(node, jitterRetiringIssuer, 3*day)
		return now.After(rotatedAt.Add(day + spread))
	}
	return true // trust.json does not list the key at all
}

// IssuedBy returns the key that issued this host's certificate.
func (c *Credentials) IssuedBy() fleet.PublicKey {
	chain := c.cfg.Self.AgentCert().Certificate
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

// RenewRecord fetches a new certificate and node record. A record's epoch is its creation time
// in seconds, so it supersedes all earlier records.
func (c *Credentials) RenewRecord(ctx context.Context) error {
	var failures []error
	for _, voter := range c.cfg.Self.Voters() {
		err := c.renewWith(ctx, voter)
		if err == nil {
			c.cfg.Logger.Info("certificate renewed", "peer", voter)
			return nil
		}
		failures = append(failures, fmt.Errorf("%s: %w", c.cfg.View.DisplayName(voter), err))
	}
	return errors.Join(failures...)
}

func (c *Credentials) renewWith(ctx context.Context, voter fleet.NodeID) error {
	resp, err := rpc.MethodRenew.Call(ctx, c.cfg.RPC, rpc.QuorumHost(voter), &rpc.Empty{})
	if err != nil {
		return err
	}
	return c.Install(resp)
}

// Install switches to a renewed certificate.
func (c *Credentials) Install(resp *rpc.RenewResponse) error {
	root := resp.Root
	if root == nil {
		root = c.cfg.Self.Info().RootCertificate
	}
	chain, err := parseChain(resp.Certificate, resp.Issuer, root)
	if err != nil {
		return err
	}

	peer, err := identity.VerifyChain(chain, c.cfg.Self.Fleet(), c.cfg.Now())
	if err != nil {
		return err
	}
	if peer.Key != c.cfg.Self.Key().Public() || peer.Role != fleet.RoleAgent {
		return fleet.Errorf(fleet.Invalid, "the renewed certificate is for another key")
	}

	if err := c.cfg.Self.Dir().SaveChain(enrollment.Agent, resp.Certificate, resp.Issuer, root); err != nil {
		return err
	}
	cert := identity.TLSCertificate(c.cfg.Self.Key(), resp.Certificate, resp.Issuer, root)
	c.cfg.Self.SetAgentCert(&cert)
	c.SetRecord(resp.NodeRecord)
	return nil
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
