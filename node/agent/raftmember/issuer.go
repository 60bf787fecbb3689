package raftmember

import (
	"slices"

	"fleet/node/cluster/enrollment"
	"fleet/node/fleet"
	"fleet/node/identity"
)

// Issuing returns the key and certificates with which this host issues agent certificates.
func (m *Member) Issuing() (*enrollment.Issuing, error) {
	store := m.Store()
	trust := store.Trust()
	issuer := m.issuer.Load()
	if trust == nil || !trust.Issuer(issuer.Key.Public(), m.cfg.Now()) {
		return nil, fleet.Errorf(fleet.Unavailable, "this host is not a voter yet: its issuing key is not in trust.json")
	}

	info := store.Fleet()
	return &enrollment.Issuing{
		FleetName:   info.Name,
		Key:         issuer.Key,
		Issuer:      issuer.Chain[0],
		Root:        issuer.Chain[len(issuer.Chain)-1],
		Trust:       trust.Raw(),
		LegacyTrust: trust.Legacy().Raw(),
		RootPin:     trust.Succession.Pin(),
		GossipKeys:  store.GossipKeys().Raw(),
	}, nil
}

// FollowIssuer switches to the pending issuing key once trust.json lists it.
func (m *Member) FollowIssuer(trust *identity.Trust) error {
	m.issuerMu.Lock()
	defer m.issuerMu.Unlock()

	next, err := m.cfg.Self.Dir().LoadIdentity(enrollment.NextIssuer)
	if err != nil {
		return nil //nolint:nilerr // there is no pending key, or it has no certificate yet
	}
	if !slices.Contains(trust.Issuers, identity.TrustIssuer{Node: m.cfg.Self.ID(), Key: next.Key.Public()}) {
		return nil
	}

	if err := m.cfg.Self.Dir().UseNextIssuer(); err != nil {
		return err
	}
	m.issuer.Store(next)
	m.cfg.Logger.Info("new issuing key in use", "key", next.Key.Public().Fingerprint())
	return nil
}

// Issuer returns the issuing key in use.
func (m *Member) Issuer() *enrollment.Identity { return m.issuer.Load() }

// SetIssuer switches to a renewed certificate of the issuing key.
func (m *Member) SetIssuer(issuer *enrollment.Identity) { m.issuer.Store(issuer) }
