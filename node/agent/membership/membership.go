// Package membership manages a host's quorum membership: joining the quorum, installing renewed
// certificates and keys, and leaving.
//
// A host is out of the quorum once both trust.json, which the root key signs, and the Raft
// configuration omit it. It learns of the latter from the leader's heartbeat response, because it
// no longer gets Raft traffic. Until then it keeps voting, since its vote may be needed to complete
// the change.
//
// Forced recovery is different. The new epoch has no change to complete, and two former voters that
// come back would form a majority according to their own logs. So a host leaves the quorum as soon
// as it learns of a newer epoch that omits it, and checks with other hosts at startup.
//
// A host is fenced while it has a voter's keys and log but must not use them, because its Raft store
// was rejected or its disk is full. It then runs as a plain agent, and Role.Fenced has the reason.
package membership

import (
	"context"
	"crypto/tls"
	"errors"
	"log/slog"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"fleet/node/agent/addressbook"
	"fleet/node/agent/diskspace"
	"fleet/node/agent/quorumrole"
	"fleet/node/agent/self"
	"fleet/node/agent/trustexchange"
	"fleet/node/agent/truststore"
	"fleet/node/agent/voter"
	"fleet/node/cluster/crosscheck"
	"fleet/node/cluster/enrollment"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/lifecycle"
	"fleet/node/lib/sleep"
	"fleet/node/peer/rpc"
	"fleet/node/spec/warning"
	"fleet/raftfsm/quorum"
)

// Config lists what a Manager needs.
type Config struct {
	Self      *self.Host
	Voter     *atomic.Pointer[voter.Voter] // only the Manager writes it
	Addresses *addressbook.Book
	Role      *quorumrole.Role
	Trust     *truststore.Store
	Exchange  *trustexchange.Exchange
	Disk      *diskspace.Space
	Life      *lifecycle.Life
	RPC       *rpc.Client // uses the agent identity
	Memory    bool        // the Raft stores are in memory, for tests
	OpenVoter func(fresh bool) (*voter.Voter, error)
	Now       func() time.Time
	Logger    *slog.Logger
}

// Manager starts and stops this host's quorum services.
type Manager struct {
	cfg Config

	installMu sync.Mutex // held while this host becomes a quorum member
}

// New returns a Manager.
func New(cfg Config) *Manager {
	return &Manager{cfg: cfg}
}

// fenceTime bounds the startup check for a forced recovery.
const fenceTime = 3 * time.Second

// Run stops this host's quorum services on request.
func (ms *Manager) Run(ctx context.Context) error {
	for {
		select {
		case <-ctx.Done():
			return nil
		case why := <-ms.cfg.Role.EndRequests():
			if err := ms.leaveQuorum(why); err != nil {
				return err
			}
		}
	}
}

// leaveQuorum takes this host out of the quorum. It first hides the member from new
// connections, then stops its components, and then retires its keys and log. The host keeps
// running as a plain agent.
func (ms *Manager) leaveQuorum(why string) error {
	ms.installMu.Lock()
	defer ms.installMu.Unlock()

	m := ms.cfg.Voter.Load()
	if m == nil {
		return ms.retireFenced(why)
	}

	// Requests are queued, and a newer trust.json may have made this host a voter again.
	if ms.cfg.Self.Trust().IsVoter(ms.cfg.Self.ID(), m.Member.Key.Public()) {
		m.Member.Ending.Store(false)
		return nil
	}

	// A restore starts a new epoch with the restoring host as the only voter. If this host's own log
	// still shows that state, nobody demoted it: a competing restore on another host replaced it.
	trustInLog := m.Store().Trust()
	wasRestored := trustInLog != nil && trustInLog.Epoch > quorumrole.FirstEpoch
	if wasRestored && slices.Equal(trustInLog.VoterIDs(), []fleet.NodeID{ms.cfg.Self.ID()}) {
		why = quorumrole.FencedText(ms.cfg.Self.Trust())
	}

	ms.cfg.Voter.Store(nil)
	ms.cfg.Self.SetQuorumCert(nil)
	m.Abandon()
	ms.cfg.Trust.Recheck()
	return ms.cfg.Role.Retire(why)
}

// retireFenced retires the keys and log of a host whose quorum services could not start, provided
// that trust.json no longer lists it as a voter.
func (ms *Manager) retireFenced(why string) error {
	if ms.cfg.Role.Fenced.Load() == nil || ms.cfg.Role.IsVoterBy(ms.cfg.Self.Trust()) {
		return nil
	}
	err := ms.cfg.Role.Retire(why)
	ms.cfg.Role.Fenced.Store(nil)
	return err
}

// RecoveredWithout reports whether the fleet was recovered by force without this host. It asks
// the other voters and a few hosts before Raft starts. A sole voter, which could commit
// immediately, asks the former voters. If no host responds it returns false, so that voters
// restarting one by one after a full outage can form a quorum.
//
// Before it returns true, it retires this host's quorum keys and Raft log.
func (ms *Manager) RecoveredWithout() bool {
	before := ms.cfg.Self.Trust()
	ms.refreshTrustAtStartup(before)

	after := ms.cfg.Self.Trust()
	if after.Epoch <= before.Epoch || ms.cfg.Role.IsVoterBy(after) {
		return false
	}

	ms.cfg.Self.SetQuorumCert(nil)
	if err := ms.cfg.Role.Retire(quorumrole.FencedText(after)); err != nil {
		ms.cfg.Life.Fatal(err)
	}
	return true
}

// refreshTrustAtStartup asks other hosts for a trust.json that replaces before, for up to fenceTime.
func (ms *Manager) refreshTrustAtStartup(before *identity.Trust) {
	voters := ms.cfg.Self.Voters()
	if len(voters) == 1 {
		// A sole voter asks the former voters, whose issuing keys trust.json still lists.
		for _, issuer := range before.Issuers {
			voters = append(voters, issuer.Node)
		}
	}
	slices.Sort(voters)
	voters = slices.Compact(voters)

	ctx, cancel := context.WithTimeout(ms.cfg.Life.Context(), fenceTime)
	defer cancel()

	var wg sync.WaitGroup
	nonVoters := slices.DeleteFunc(ms.cfg.Addresses.Others(), before.HasVoter)
	wg.Go(func() {
		ctx, cancel := context.WithTimeout(ctx, fenceTime/3) // do not wait long: some hosts are usually offline
		defer cancel()
		ms.cfg.Exchange.SwapWithSome(ctx, nonVoters)
	})

	for _, id := range voters {
		if id == ms.cfg.Self.ID() {
			continue
		}
		wg.Go(func() {
			if err := ms.cfg.Exchange.OverRPC(ctx, ms.cfg.RPC, rpc.QuorumHost(id)); err == nil {
				return
			}
			// After weeks offline, this host's certificates may be invalid, leaving only the join endpoint.
			if !ms.cfg.Exchange.Swap(ctx, id) {
				_, _, _ = ms.cfg.Exchange.CheckEnrollment(ctx, id) // unreachable hosts are ignored
			}
		})
	}
	wg.Wait()
}

// CheckRoomForLog fails if this host could not create a Raft log.
func (ms *Manager) CheckRoomForLog() error {
	if ms.cfg.Voter.Load() != nil {
		return nil
	}
	if ms.cfg.Disk.IsFull() {
		return fleet.Errorf(fleet.Conflict, "%s cannot become a voter: the disk containing %s is full",
			ms.cfg.Self.Name(), ms.cfg.Self.Dir().Path()).
			WithHint("free some space on %s, then try again", ms.cfg.Self.Name())
	}

	entries, _ := os.ReadDir(ms.cfg.Self.File("quorum")) // the directory usually does not exist
	for _, e := range entries {
		name := "quorum/" + e.Name()
		owned := enrollment.Owns(name) || enrollment.Owns(name+"/")
		if !owned && !enrollment.HasLog(ms.cfg.Self.Dir().Path()) {
			return fleet.Errorf(fleet.Conflict, "%s cannot become a voter: %s has files that fleet did not create",
				ms.cfg.Self.Name(), ms.cfg.Self.File("quorum")).
				WithHint("move that directory away, then try again")
		}
	}
	return nil
}

// InstallQuorum makes this host eligible, or replaces a quorum member's certificates. The
// certificates need no further authorization: the root key signed them for keys stored on this
// host.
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
	if m != nil && m.Member.Ending.Load() {
		return fleet.Errorf(fleet.Unavailable, "%s is leaving the quorum and removing its voter keys", ms.cfg.Self.Name()).
			WithHint("run the command again")
	}
	if m == nil {
		if err := ms.prepareNewMember(); err != nil {
			return err
		}
	}

	cert, err := ms.installCertificates(req, issuer)
	if err != nil {
		return err
	}
	if m == nil {
		return ms.startNewMember()
	}

	ms.cfg.Logger.Info("quorum certificate renewed", "until", cert.Leaf.NotAfter)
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

// spaceCheckTime is how often a voter with a full disk checks for free space.
const spaceCheckTime = 500 * time.Millisecond

// VoteWhenThereIsSpace runs a voter as an ordinary host until disk space is freed. Otherwise
// its next write to the Raft log would fail and stop the agent again, ending all sessions.
func (ms *Manager) VoteWhenThereIsSpace() {
	cert := ms.cfg.Self.SetQuorumCert(nil) // presented again below, when the host resumes voting
	diskFull := new(warning.VoterDiskFull.With(ms.cfg.Self.Dir().Path()))
	ms.cfg.Role.Fenced.Store(diskFull)
	ms.cfg.Logger.Error("this host does not vote: its disk is full", "next", diskFull.Remedy)

	ms.cfg.Life.Run("disk space", func(ctx context.Context) error {
		for ms.cfg.Disk.Budget.Check() != nil {
			if !sleep.For(ctx, spaceCheckTime) {
				return nil
			}
		}

		ms.installMu.Lock()
		defer ms.installMu.Unlock()
		if !ms.cfg.Role.Fenced.CompareAndSwap(diskFull, nil) { // it has left or rejoined the quorum meanwhile
			return nil
		}
		ms.cfg.Self.SetQuorumCert(cert)
		return ms.ResumeMember()
	})
}

// ResumeMember starts the quorum services from the Raft store, or fences the host if the store
// cannot be trusted.
func (ms *Manager) ResumeMember() error {
	const fresh = false
	err := ms.startMember(fresh)
	if refused, ok := errors.AsType[*voter.RefusedStoreError](err); ok {
		ms.cfg.Role.Fence(refused.Err)
		return nil
	}
	return err
}

// startMember starts this host's quorum services. fresh is true if the host has only just
// become a quorum member.
func (ms *Manager) startMember(fresh bool) error {
	m, err := ms.cfg.OpenVoter(fresh)
	if err != nil {
		return err
	}

	// Incoming requests use the voter as soon as it is stored, so it must be complete by now.
	ms.cfg.Voter.Store(m)
	m.Start()
	ms.cfg.Role.FollowTrust(nil, ms.cfg.Self.Trust())
	return nil
}
