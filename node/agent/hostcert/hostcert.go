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
	"slices"
	"sync/atomic"
	"time"

	"fleet/gossip"
	"fleet/node/agent/addressbook"
	"fleet/node/agent/fleetview"
	"fleet/node/agent/raftmember"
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

		// A new trust.json restarts the wait. Shorten it if necessary, unless it is short already.
		renewsSoon := wait <= renewRetry
		if !renewsSoon && !c.cfg.Self.Trust().Issuer(c.IssuedBy(), c.cfg.Now()) {
			// The certificate's issuer is no longer trusted. Voters accept it for a short grace period;
			// after that the host must renew through the join endpoint (package departure).
			wait = hostJitter(c.cfg.Self.ID(), jitterUntrustedIssuer, truststore.Grace/2)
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
			c.cfg.Logger.Warn("cannot renew the certificate", "err", err)
			wait = renewRetry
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

func (c *Credentials) renewCertificate(ctx context.Context) error {
	leaf := c.cfg.Self.AgentCert().Leaf
	now := c.cfg.Now()
	expiring := RenewalDue(c.cfg.Self.ID(), leaf.NotBefore, leaf.NotAfter, now)
	if !expiring && !IssuerDue(c.cfg.Self.ID(), c.cfg.Self.Trust(), c.IssuedBy(), now) {
		return nil
	}
	return c.RenewRecord(ctx)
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

// Record returns this host's signed node record, or nil if it has none yet.
func (c *Credentials) Record() []byte {
	if record := c.record.Load(); record != nil {
		return *record
	}
	return nil
}

// SetRecord installs a new node record for this host.
func (c *Credentials) SetRecord(b []byte) {
	r, err := c.Verify(b)
	if err != nil || r.Node != c.cfg.Self.ID() {
		c.cfg.Logger.Warn("rejected the new node record", "err", err)
		return
	}

	if err := c.cfg.Self.Dir().SaveNodeRecord(b); err != nil {
		c.cfg.Logger.Warn("cannot save the node record", "err", err)
	}
	c.record.Store(&b)

	if ring := c.cfg.Ring(); ring != nil {
		// Conflict means that the address changed and gossip is restarting.
		if err := ring.UpdateRecord(); err != nil && fleet.KindOf(err) != fleet.Conflict {
			c.cfg.Logger.Warn("cannot gossip the node record", "err", err)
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

// SignOwnRecord makes a voter's node record. It needs no quorum.
func (c *Credentials) SignOwnRecord(m *raftmember.Member) error {
	at := c.cfg.Now()
	key := m.Issuer().Key
	if offset, ok := c.cfg.WallClocks.Offset(); ok {
		at = at.Add(offset) // peers validate the record against their own clocks
	}
	if !c.cfg.Self.Trust().Issuer(key.Public(), at) {
		return fleet.Errorf(fleet.Unavailable, "the issuing key of this host is not in trust.json")
	}

	// The signing time in seconds becomes the record's epoch. Peers keep the record with the higher
	// epoch, so move past the previous one, but by only a second: they reject epochs far in the future.
	if held := c.record.Load(); held != nil {
		previous, err := c.records.Verify(*held, c.cfg.Self.Trust(), at)
		if err == nil && int64(previous.Epoch) >= at.Unix() {
			at = time.Unix(int64(previous.Epoch)+1, 0)
		}
	}

	record, err := enrollment.SignRecord(key, c.cfg.Self.ID(), c.cfg.Addresses.Address(), Cell, at)
	if err != nil {
		return err
	}
	c.SetRecord(record)
	return nil
}

// EnrolledAt returns the address that this host had when it last ran.
func (c *Credentials) EnrolledAt() string {
	if record := c.record.Load(); record != nil {
		if r, err := identity.ParseNodeRecord(*record); err == nil {
			return r.Addr.String()
		}
	}
	if at := c.cfg.Addresses.Places.Of(c.cfg.Self.ID()); len(at) > 0 {
		return at[0]
	}
	return ""
}

// RecordCurrent reports whether this host's node record is valid and has its current address.
func (c *Credentials) RecordCurrent() bool {
	record := c.record.Load()
	if record == nil {
		return false
	}
	r, err := c.Verify(*record)
	return err == nil && r.Addr.String() == c.cfg.Addresses.Address()
}

// Verify parses a node record and checks that it is currently valid.
func (c *Credentials) Verify(record []byte) (identity.NodeRecord, error) {
	return c.records.Verify(record, c.cfg.Self.Trust(), c.cfg.Now())
}

// SignedRecord reports whether this voter's node record is signed by its own issuing key.
// Peers accept only such a record from an unauthenticated sender. The record that comes with a
// new certificate or a committed address is signed by the leader's key.
//
// The host must have a record: check RecordCurrent first.
func (c *Credentials) SignedRecord() bool {
	r, err := c.Verify(*c.record.Load())
	return err == nil && SignedItself(c.cfg.Self.Trust(), &r)
}

// SignedItself reports whether a voter's node record could have been signed by its own issuing key.
// A record identifies its issuer only by the first four bytes of the key's ID.
func SignedItself(trust *identity.Trust, r *identity.NodeRecord) bool {
	return slices.ContainsFunc(trust.Issuers, func(i identity.TrustIssuer) bool {
		id := i.Key.ID()
		return i.Node == r.Node && [4]byte(id[:4]) == r.Issuer
	})
}

// Cell is the name of the one cell that a fleet has; gossip's label and every
// node record carry it.
const Cell = ""
