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
	"errors"
	"log/slog"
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
	"fleet/node/fleet"
	"fleet/node/lib/lifecycle"
	"fleet/node/lib/sleep"
	"fleet/node/peer/rpc"
	"fleet/node/spec/warning"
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
func (ms *Manager) leaveQuorum(why quorumrole.Ending) error {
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
	// still shows that state, it was not demoted: a competing restore on another host replaced it.
	trustInLog := m.Store().Trust()
	wasRestored := trustInLog != nil && trustInLog.Epoch > quorumrole.FirstEpoch
	if wasRestored && slices.Equal(trustInLog.VoterIDs(), []fleet.NodeID{ms.cfg.Self.ID()}) {
		why = quorumrole.FencedBy(ms.cfg.Self.Trust())
	}

	ms.cfg.Voter.Store(nil)
	ms.cfg.Self.SetQuorumCert(nil)
	m.Abandon()
	ms.cfg.Trust.Recheck()
	return ms.cfg.Role.Retire(why)
}

// retireFenced retires the keys and log of a host whose quorum services could not start, provided
// that trust.json no longer lists it as a voter.
func (ms *Manager) retireFenced(why quorumrole.Ending) error {
	if ms.cfg.Role.Fenced.Load() == nil || ms.cfg.Role.IsVoterBy(ms.cfg.Self.Trust()) {
		return nil
	}
	err := ms.cfg.Role.Retire(why)
	ms.cfg.Role.Fenced.Store(nil)
	return err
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
