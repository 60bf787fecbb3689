// Package self holds the identity of this host: its ID and name, its keys and certificates, the
// newest trust.json, and whether it is still in the fleet. It uses no network. The other services
// of the agent read it and keep it up to date.
package self

import (
	"context"
	"crypto/tls"
	"log/slog"
	"sync/atomic"
	"time"

	"fleet/node/cluster/enrollment"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/logging"
)

// Config lists what a Host needs.
type Config struct {
	Dir         *enrollment.Dir
	Info        *enrollment.Fleet
	Unconfirmed func() bool // reports whether the running binary may still be rolled back
	Now         func() time.Time
	Logger      *slog.Logger
}

// Host is the identity of this host. It is safe for concurrent use once Load has returned.
type Host struct {
	cfg Config

	nodeName  atomic.Pointer[string] // the name in the registry
	key       identity.PrivateKey    // agent key
	agentTLS  atomic.Pointer[tls.Certificate]
	quorumTLS atomic.Pointer[tls.Certificate] // nil without a quorum certificate
	trust     atomic.Pointer[identity.Trust]

	gone       atomic.Pointer[enrollment.Gone] // nil until this host leaves the fleet or is removed
	inFleet    context.Context                 // canceled when gone is set or the host stops
	leaveFleet context.CancelFunc
	leaving    atomic.Bool // set while leaving the fleet; blocks new commands
}

// New returns a Host that has no keys until Load is called. ctx must be canceled when the host stops.
func New(ctx context.Context, cfg Config) *Host {
	h := &Host{cfg: cfg}
	h.SetName(cfg.Info.NodeName)
	h.inFleet, h.leaveFleet = context.WithCancel(ctx)
	return h
}

// ID is the host's node ID.
func (h *Host) ID() fleet.NodeID { return h.cfg.Info.Node }

// Name is the host's name.
func (h *Host) Name() string { return *h.nodeName.Load() }

// SetName changes the host's name in memory.
func (h *Host) SetName(name string) { h.nodeName.Store(&name) }

// Fleet returns the ID of the host's fleet.
func (h *Host) Fleet() fleet.ID { return h.cfg.Info.Fleet }

// Key returns the agent key, which signs the host's own reports.
func (h *Host) Key() identity.PrivateKey { return h.key }

// AgentCert returns the certificate of the agent key.
func (h *Host) AgentCert() *tls.Certificate { return h.agentTLS.Load() }

// SetAgentCert switches to a renewed agent certificate.
func (h *Host) SetAgentCert(cert *tls.Certificate) { h.agentTLS.Store(cert) }

// QuorumCert returns the quorum certificate that the host presents, or nil.
func (h *Host) QuorumCert() *tls.Certificate { return h.quorumTLS.Load() }

// SetQuorumCert switches to another quorum certificate, or to none, and returns the previous one.
func (h *Host) SetQuorumCert(cert *tls.Certificate) *tls.Certificate { return h.quorumTLS.Swap(cert) }

// Info returns the contents of fleet.json.
func (h *Host) Info() *enrollment.Fleet { return h.cfg.Info }

// Dir returns the data directory.
func (h *Host) Dir() *enrollment.Dir { return h.cfg.Dir }

// File returns the path of name in the data directory.
func (h *Host) File(name string) string { return h.cfg.Dir.File(name) }

// Log returns the logger for a component.
func (h *Host) Log(component string) *slog.Logger {
	return h.cfg.Logger.With(logging.ComponentKey, component)
}

// Now returns the local time, which may be skewed.
func (h *Host) Now() time.Time { return h.cfg.Now() }

// Trust is the newest trust.json that the host has.
func (h *Host) Trust() *identity.Trust { return h.trust.Load() }

// SetTrust replaces trust.json in memory, without any check. Updates go through package truststore.
func (h *Host) SetTrust(trust *identity.Trust) { h.trust.Store(trust) }

// Voters returns the voters listed in trust.json.
func (h *Host) Voters() []fleet.NodeID { return h.trust.Load().VoterIDs() }

// Votes reports whether trust.json lists this host as a voter with its current quorum key.
func (h *Host) Votes() bool {
	cert := h.quorumTLS.Load()
	if cert == nil {
		return false
	}
	key, err := identity.CertificateKey(cert.Leaf)
	return err == nil && h.trust.Load().IsVoter(h.cfg.Info.Node, key)
}

// RootKey returns the public key of a root certificate, and an error if that key has been
// replaced. An empty certificate means the fleet's first root key.
func (h *Host) RootKey(certificate []byte) (_ fleet.PublicKey, err error) {
	var s *identity.Succession
	if len(certificate) > 0 {
		s, err = identity.ParseSuccession(certificate, h.cfg.Info.Fleet)
		if err != nil {
			return fleet.PublicKey{}, err
		}
	}
	return s.Key(h.cfg.Info.Root()), h.Trust().CheckRoot(s)
}

// RootKeys returns the former root keys and the current one.
func (h *Host) RootKeys() []fleet.PublicKey { return h.Trust().Succession.Keys(h.cfg.Info.Root()) }

// InFleet returns a context that is canceled when the host stops, leaves the fleet or is removed.
func (h *Host) InFleet() context.Context { return h.inFleet }

// Left reports whether the host has left the fleet or was removed.
func (h *Host) Left() bool { return h.gone.Load() != nil }

// Gone returns how the host left the fleet, or nil if it has not.
func (h *Host) Gone() *enrollment.Gone { return h.gone.Load() }

// MarkGone records how the host left the fleet, and cancels InFleet. It does nothing and returns
// false if there is a record already.
func (h *Host) MarkGone(gone *enrollment.Gone) bool {
	if !h.gone.CompareAndSwap(nil, gone) {
		return false
	}
	h.leaveFleet()
	return true
}

// ForgetGone drops the record of MarkGone, so that another can replace it. InFleet stays canceled.
func (h *Host) ForgetGone() { h.gone.Store(nil) }

// SetLeaving blocks new commands while the host is leaving the fleet.
func (h *Host) SetLeaving(leaving bool) { h.leaving.Store(leaving) }

// UpgradeUnconfirmed reports whether the running binary may still be rolled back.
func (h *Host) UpgradeUnconfirmed() bool { return h.cfg.Unconfirmed() }

// Halted reports whether this host must not start work: it is leaving, or its upgrade may be
// rolled back.
func (h *Host) Halted() bool {
	return h.Left() || h.leaving.Load() || h.UpgradeUnconfirmed()
}

// GoneError returns the error reported by a host that is no longer in the fleet.
func GoneError(g *enrollment.Gone) error {
	return fleet.CodeErrorf(fleet.Denied, fleet.CodeNodeRemoved, "%s", g.Message)
}
