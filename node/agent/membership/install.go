package membership

// This file installs the two certificates of a quorum member, which the fleet's root key signs.
// The quorum certificate authenticates the member's connections. The issuer certificate is for its
// issuing key, with which it signs the certificates of ordinary hosts. The same request makes a host
// a member and, later, renews its certificates.

import (
	"context"
	"crypto/tls"
	"errors"
	"os"
	"time"

	"fleet/node/agent/voter"
	"fleet/node/cluster/crosscheck"
	"fleet/node/cluster/enrollment"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/peer/rpc"
	"fleet/raftfsm/quorum"
)

// CheckRoomForLog fails if this host could not create a Raft log.
func (ms *Manager) CheckRoomForLog() error {
	if ms.cfg.Voter.Load() != nil {
		return nil // a quorum member already has its log
	}
	if ms.cfg.Disk.IsFull() {
		return fleet.Errorf(fleet.Conflict, "%s cannot become a voter: the disk containing %s is full",
			ms.cfg.Self.Name(), ms.cfg.Self.Dir().Path()).
			WithHint("free some space on %s, then try again", ms.cfg.Self.Name())
	}

	entries, _ := os.ReadDir(ms.cfg.Self.File("quorum")) // the directory usually does not exist
	for _, e := range entries {
		name := "quorum/" + e.Name()
		owned := enrollment.Owns(name) || enrollment.Owns(name+"/") // as a file, or as a directory
		if !owned && !enrollment.HasLog(ms.cfg.Self.Dir().Path()) {
			return fleet.Errorf(fleet.Conflict, "%s cannot become a voter: %s has files that fleet did not create",
				ms.cfg.Self.Name(), ms.cfg.Self.File("quorum")).
				WithHint("move that directory away, then try again")
		}
	}
	return nil
}

// InstallQuorum makes this host a quorum member that does not vote yet, or replaces a member's
// certificates. The certificates need no further authorization: the root key signed them for keys
// stored on this host.
func (ms *Manager) InstallQuorum(_ context.Context, req *rpc.InstallQuorumRequest) error {
	// Install the quorum's trust.json first. A host that learned of a forced recovery only
	// afterwards would consider itself fenced.
	if err := ms.cfg.Trust.Adopt(req.Trust); err != nil {
		return err
	}

	ms.installMu.Lock()
	defer ms.installMu.Unlock()

	issuer, err := ms.checkCertificates(req)
	if err != nil {
		return err
	}

	m := ms.cfg.Voter.Load()
	isNewMember := m == nil
	if !isNewMember && m.Member.Ending.Load() {
		return fleet.Errorf(fleet.Unavailable, "%s is leaving the quorum and removing its voter keys", ms.cfg.Self.Name()).
			WithHint("run the command again")
	}
	if isNewMember {
		if err := ms.prepareNewMember(); err != nil {
			return err
		}
	}

	cert, err := ms.installCertificates(req, issuer)
	if err != nil {
		return err
	}
	if isNewMember {
		return ms.startNewMember()
	}

	ms.cfg.Logger.Info("quorum certificate renewed", "until", cert.Leaf.NotAfter)
	return ms.applyRenewedIssuer(m, issuer)
}

// applyRenewedIssuer makes a running member use the new certificate of the named issuing key.
func (ms *Manager) applyRenewedIssuer(m *voter.Voter, issuer string) error {
	if issuer == enrollment.NextIssuer {
		// The issuing key is being rotated, and the member switches once trust.json lists the new
		// key. If this request is a retry, that may be the case already.
		return m.Member.FollowIssuer(ms.cfg.Self.Trust())
	}

	// The issuing key is unchanged, so its new certificate can be used at once.
	renewed, err := ms.cfg.Self.Dir().LoadIssuer()
	if err != nil {
		return err
	}
	m.Member.SetIssuer(renewed)
	return nil
}

// checkCertificates verifies that the root key issued both certificates for keys on this host, and
// returns the name of the issuing key. It creates the keys if they are missing.
func (ms *Manager) checkCertificates(req *rpc.InstallQuorumRequest) (issuer string, _ error) {
	now := ms.cfg.Now()
	key, err := ms.cfg.Self.Dir().LoadOrCreateKey(enrollment.Quorum)
	if err != nil {
		return "", err
	}
	err = identity.CheckIssued(req.QuorumCert, ms.rootCertificate(), fleet.RoleQuorum, ms.cfg.Self.ID(), key.Public(), now)
	if err != nil {
		return "", err
	}
	return ms.issuerOf(req.IssuerCert, now)
}

// installCertificates saves both certificates. It returns the quorum certificate, which this host
// presents from now on.
func (ms *Manager) installCertificates(req *rpc.InstallQuorumRequest, issuer string) (*tls.Certificate, error) {
	issuerErr := ms.cfg.Self.Dir().SaveChain(issuer, req.IssuerCert, ms.rootCertificate())
	quorumErr := ms.cfg.Self.Dir().SaveChain(enrollment.Quorum, req.QuorumCert, ms.rootCertificate())
	if err := errors.Join(issuerErr, quorumErr); err != nil {
		return nil, err
	}

	id, err := ms.cfg.Self.Dir().LoadIdentity(enrollment.Quorum)
	if err != nil {
		return nil, err
	}
	cert := id.TLS()
	ms.cfg.Self.SetQuorumCert(&cert)
	return &cert, nil
}

// prepareNewMember creates the files that a host needs before it joins the quorum.
func (ms *Manager) prepareNewMember() error {
	// A new member gets its state from the leader alone, so the other voters have to confirm it.
	if !ms.cfg.Role.IsVoterBy(ms.cfg.Self.Trust()) {
		if err := crosscheck.BeginUnconfirmed(ms.cfg.Self.File(crosscheck.UnconfirmedFile), ms.cfg.Self.Trust()); err != nil {
			return err
		}
	}
	if ms.cfg.Memory {
		return nil
	}

	const bootstrap = false // this host joins an existing quorum
	err := quorum.Create(ms.cfg.Self.File("quorum"), bootstrap, ms.cfg.Self.ID())
	if fleet.KindOf(err) == fleet.Conflict {
		return nil // the store already exists
	}
	return err
}

// startNewMember starts the quorum services of a host that has just received its certificates.
func (ms *Manager) startNewMember() error {
	if err := ms.cfg.Self.Dir().ForgetRetired(); err != nil {
		return err
	}
	ms.cfg.Role.Retired.Store(nil)

	const fresh = true
	if err := ms.startMember(fresh); err != nil {
		// A host that remains fenced must not present a quorum certificate.
		if ms.cfg.Role.Fenced.Load() != nil {
			ms.cfg.Self.SetQuorumCert(nil)
		}
		return err
	}
	ms.cfg.Role.Fenced.Store(nil)
	return nil
}

// rootCertificate returns the certificate of the current root key.
func (ms *Manager) rootCertificate() []byte {
	return ms.cfg.Self.Trust().Succession.CertificateOr(ms.cfg.Self.Info().RootCertificate)
}

// issuerOf returns the name of the local issuing key that matches a certificate.
func (ms *Manager) issuerOf(der []byte, now time.Time) (string, error) {
	matches := func(key identity.PrivateKey) bool {
		return identity.CheckIssued(der, ms.rootCertificate(), fleet.RoleIssuer, ms.cfg.Self.ID(), key.Public(), now) == nil
	}

	current, err := ms.cfg.Self.Dir().LoadOrCreateKey(enrollment.Issuer)
	if err == nil && matches(current) {
		return enrollment.Issuer, nil
	}

	// This key exists only while the issuing key is being rotated.
	next, err := identity.LoadKey(ms.cfg.Self.File("keys/" + enrollment.NextIssuer + ".key"))
	if err == nil && matches(next) {
		return enrollment.NextIssuer, nil
	}
	return "", fleet.Errorf(fleet.Invalid, "the issuing certificate does not match any key on this host")
}
