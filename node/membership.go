package node

import (
	"context"
	"errors"
	"os"
	"slices"
	"sync"
	"time"

	"fleet/node/agent/quorumrole"
	"fleet/node/agent/voter"
	"fleet/node/cluster/crosscheck"
	"fleet/node/cluster/enrol"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/sleep"
	"fleet/node/peer/rpc"
	"fleet/node/spec/warning"
	"fleet/raftfsm/quorum"
)

// This file manages a host's quorum membership: joining the quorum, installing renewed
// certificates and keys, and leaving.
//
// A host is out of the quorum once both trust.json, which the root key signs, and the Raft
// configuration omit it. It learns of the latter from the leader's heartbeat response, because
// it no longer gets Raft traffic. Until then it keeps voting, since its vote may be needed to
// complete the change.
//
// Forced recovery is different. The new epoch has no change to complete, and two former voters
// that come back would form a majority according to their own logs. So a host leaves the
// quorum as soon as it learns of a newer epoch that omits it, and checks with other hosts at
// startup.

// membership starts and stops this host's quorum services.
type membership struct {
	*hostServices

	installMu sync.Mutex // held while this host becomes a quorum member
}

// fenceTime bounds the startup check for a forced recovery.
const fenceTime = 3 * time.Second

// runQuorumEnd stops this host's quorum services on request.
func (ms *membership) runQuorumEnd(ctx context.Context) error {
	for {
		select {
		case <-ctx.Done():
			return nil
		case why := <-ms.quorumRole.EndRequests():
			if err := ms.leaveQuorum(why); err != nil {
				return err
			}
		}
	}
}

// leaveQuorum takes this host out of the quorum. It first hides the member from new
// connections, then stops its components, and then retires its keys and log. The host keeps
// running as a plain agent.
func (ms *membership) leaveQuorum(why string) error {
	ms.installMu.Lock()
	defer ms.installMu.Unlock()

	m := ms.voter.Load()
	if m == nil {
		if ms.quorumRole.Fenced.Load() == nil || ms.quorumRole.IsVoterBy(ms.self.Trust()) {
			return nil
		}
		err := ms.quorumRole.Retire(why)
		ms.quorumRole.Fenced.Store(nil)
		return err
	}

	if ms.self.Trust().IsVoter(ms.self.ID(), m.Member.Key.Public()) {
		m.Member.Ending.Store(false)
		return nil
	}

	// If this host's log still lists it as the only voter, a competing restore replaced it.
	own := m.Store().Trust()
	wasRestored := own != nil && own.Epoch > quorumrole.FirstEpoch
	if wasRestored && slices.Equal(own.VoterIDs(), []fleet.NodeID{ms.ID()}) {
		why = quorumrole.FencedText(ms.Trust())
	}

	ms.voter.Store(nil)
	ms.self.SetQuorumCert(nil)
	m.Abandon()
	ms.trustStore.Recheck()
	return ms.quorumRole.Retire(why)
}

// recoveredWithout reports whether the fleet was recovered by force without this host. It asks
// the other voters and a few hosts before Raft starts. A sole voter, which could commit
// immediately, asks the former voters. If no host responds it returns false, so that voters
// restarting one by one after a full outage can form a quorum.
func (ms *membership) recoveredWithout() bool {
	before := ms.self.Trust()
	ms.refreshTrustAtStartup(before)

	after := ms.self.Trust()
	if after.Epoch <= before.Epoch || ms.quorumRole.IsVoterBy(after) {
		return false
	}

	ms.self.SetQuorumCert(nil)
	if err := ms.quorumRole.Retire(quorumrole.FencedText(after)); err != nil {
		ms.life.Fatal(err)
	}
	return true
}

// refreshTrustAtStartup asks other hosts for a trust.json that replaces before, for up to fenceTime.
func (ms *membership) refreshTrustAtStartup(before *identity.Trust) {
	others := ms.Voters()
	if len(others) == 1 {
		for _, i := range before.Issuers {
			others = append(others, i.Node)
		}
	}
	slices.Sort(others)

	ctx, cancel := context.WithTimeout(ms.life.Context(), fenceTime)
	defer cancel()

	var wg sync.WaitGroup
	hosts := slices.DeleteFunc(ms.addressBook.Others(), before.HasVoter)
	wg.Go(func() {
		ctx, cancel := context.WithTimeout(ctx, fenceTime/3) // do not wait long: some hosts are usually offline
		defer cancel()
		ms.trustExchange.SwapWithSome(ctx, hosts)
	})

	for _, id := range slices.Compact(others) {
		if id == ms.self.ID() {
			continue
		}
		wg.Go(func() {
			if err := ms.trustExchange.OverRPC(ctx, ms.rpc, rpc.QuorumHost(id)); err == nil {
				return
			}
			// After weeks offline, this host's certificates may be invalid, leaving only the join endpoint.
			if !ms.trustExchange.Swap(ctx, id) {
				_, _, _ = ms.trustExchange.CheckEnrollment(ctx, id) // unreachable hosts are ignored
			}
		})
	}
	wg.Wait()
}

// checkRoomForLog fails if this host could not create a Raft log.
func (ms *membership) checkRoomForLog() error {
	if ms.voter.Load() != nil {
		return nil
	}
	if ms.space.IsFull() {
		return fleet.Errorf(fleet.Conflict, "%s cannot become a voter: the disk containing %s is full", ms.Name(), ms.self.Dir().Path()).
			WithHint("free some space on %s, then try again", ms.Name())
	}

	entries, _ := os.ReadDir(ms.self.File("quorum")) // the directory usually does not exist
	for _, e := range entries {
		name := "quorum/" + e.Name()
		owned := enrol.Owns(name) || enrol.Owns(name+"/")
		if !owned && !enrol.HasLog(ms.self.Dir().Path()) {
			return fleet.Errorf(fleet.Conflict, "%s cannot become a voter: %s has files that fleet did not create",
				ms.Name(), ms.self.File("quorum")).
				WithHint("move that directory away, then try again")
		}
	}
	return nil
}

// installQuorum makes this host eligible, or replaces a quorum member's certificates. The
// certificates need no further authorization: the root key signed them for keys stored on this
// host.
func (ms *membership) installQuorum(_ context.Context, req *rpc.InstallQuorumRequest) error {
	// Install the quorum's trust.json first. A host that learned of a forced recovery only
	// afterwards would consider itself fenced.
	if err := ms.trustStore.Adopt(req.Trust); err != nil {
		return err
	}

	ms.installMu.Lock()
	defer ms.installMu.Unlock()

	now := ms.cfg.Now()
	key, err := ms.self.Dir().LoadOrCreateKey(enrol.Quorum)
	if err != nil {
		return err
	}
	err = identity.CheckIssued(req.QuorumCert, ms.rootCertificate(), fleet.RoleQuorum, ms.self.ID(), key.Public(), now)
	if err != nil {
		return err
	}
	issuer, err := ms.issuerOf(req.IssuerCert, now)
	if err != nil {
		return err
	}

	m := ms.voter.Load()
	if m != nil && m.Member.Ending.Load() {
		return fleet.Errorf(fleet.Unavailable, "%s is leaving the quorum and removing its voter keys", ms.Name()).
			WithHint("run the command again")
	}
	if m == nil {
		if err := ms.prepareNewMember(); err != nil {
			return err
		}
	}

	issuerErr := ms.self.Dir().SaveChain(issuer, req.IssuerCert, ms.rootCertificate())
	quorumErr := ms.self.Dir().SaveChain(enrol.Quorum, req.QuorumCert, ms.rootCertificate())
	if err := errors.Join(issuerErr, quorumErr); err != nil {
		return err
	}

	id, err := ms.self.Dir().LoadIdentity(enrol.Quorum)
	if err != nil {
		return err
	}
	cert := id.TLS()
	ms.self.SetQuorumCert(&cert)

	if m == nil {
		return ms.startNewMember()
	}

	ms.log.Info("quorum certificate renewed", "until", cert.Leaf.NotAfter)
	if issuer == enrol.Issuer {
		renewed, err := ms.self.Dir().LoadIssuer()
		if err != nil {
			return err
		}
		m.Member.SetIssuer(renewed)
		return nil
	}
	return m.Member.FollowIssuer(ms.self.Trust()) // on a retry, trust.json may already list the new key
}

// prepareNewMember creates the files that a host needs before it joins the quorum.
func (ms *membership) prepareNewMember() error {
	if !ms.quorumRole.IsVoterBy(ms.Trust()) {
		if err := crosscheck.BeginUnconfirmed(ms.File(crosscheck.UnconfirmedFile), ms.Trust()); err != nil {
			return err
		}
	}
	if ms.cfg.Memory {
		return nil
	}

	err := quorum.Create(ms.self.File("quorum"), false, ms.self.ID())
	if err != nil && fleet.KindOf(err) != fleet.Conflict {
		return err
	}
	return nil
}

// startNewMember starts the quorum services of a host that has just received its certificates.
func (ms *membership) startNewMember() error {
	if err := ms.self.Dir().ForgetRetired(); err != nil {
		return err
	}
	ms.quorumRole.Retired.Store(nil)

	if err := ms.startMember(true); err != nil {
		// A host that remains fenced must not present a quorum certificate.
		if ms.quorumRole.Fenced.Load() != nil {
			ms.self.SetQuorumCert(nil)
		}
		return err
	}
	ms.quorumRole.Fenced.Store(nil)
	return nil
}

// rootCertificate returns the certificate of the current root key.
func (ms *membership) rootCertificate() []byte {
	return ms.Trust().Succession.CertificateOr(ms.self.Info().RootCertificate)
}

// issuerOf returns the name of the local issuing key that matches a certificate.
func (ms *membership) issuerOf(der []byte, now time.Time) (name string, err error) {
	for _, name = range []string{enrol.Issuer, enrol.NextIssuer} {
		var key identity.PrivateKey
		if name == enrol.Issuer {
			key, err = ms.self.Dir().LoadOrCreateKey(name)
		} else {
			key, err = identity.LoadKey(ms.self.File("keys/" + name + ".key"))
		}
		if err != nil {
			continue
		}

		err = identity.CheckIssued(der, ms.rootCertificate(), fleet.RoleIssuer, ms.self.ID(), key.Public(), now)
		if err == nil {
			return name, nil
		}
	}
	return "", fleet.Errorf(fleet.Invalid, "the issuing certificate does not match any key on this host")
}

// spaceCheckTime is how often a voter with a full disk checks for free space.
const spaceCheckTime = 500 * time.Millisecond

// voteWhenThereIsSpace runs a voter as an ordinary host until disk space is freed. Otherwise
// its next write to the Raft log would fail and stop the agent again, ending all sessions.
func (ms *membership) voteWhenThereIsSpace() {
	cert := ms.self.SetQuorumCert(nil)
	warning := new(warning.VoterDiskFull.With(ms.self.Dir().Path()))
	ms.quorumRole.Fenced.Store(warning)
	ms.log.Error("this host does not vote: its disk is full", "next", warning.Remedy)

	ms.life.Run("disk space", func(ctx context.Context) error {
		for ms.space.Budget.Check() != nil {
			if !sleep.For(ctx, spaceCheckTime) {
				return nil
			}
		}

		ms.installMu.Lock()
		defer ms.installMu.Unlock()
		if !ms.quorumRole.Fenced.CompareAndSwap(warning, nil) { // it has left or rejoined the quorum meanwhile
			return nil
		}
		ms.self.SetQuorumCert(cert)
		return ms.resumeMember()
	})
}

// resumeMember starts the quorum services from the Raft store, or fences the host if the store
// cannot be trusted.
func (ms *membership) resumeMember() error {
	err := ms.startMember(false)
	if refused, ok := errors.AsType[*voter.RefusedStoreError](err); ok {
		ms.quorumRole.Fence(refused.Err)
		return nil
	}
	return err
}

// startMember starts this host's quorum services. fresh is true if the host has only just
// become a quorum member.
func (ms *membership) startMember(fresh bool) error {
	m, err := ms.openVoter(fresh)
	if err != nil {
		return err
	}

	// Incoming requests use the voter as soon as it is stored, so it must be complete by now.
	ms.voter.Store(m)
	m.Start()
	ms.quorumRole.FollowTrust(nil, ms.self.Trust())
	return nil
}
