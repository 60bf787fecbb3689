// Package heartbeat builds this host's heartbeats, and passes the updates in each response to the
// services that they concern. Package presence decides when to send one.
//
// Heartbeats also keep a host up to date. A request has the version or digest of everything that the
// host caches: trust.json (the signed list of voters), the host list, the gossip keys and its
// associations. The response has what is newer, or a digest that shows that the host is outdated.
package heartbeat

import (
	"context"
	"crypto/rand"
	"errors"
	"log/slog"
	"slices"
	"sync"
	"time"

	"fleet/node/agent/addressbook"
	"fleet/node/agent/fleetview"
	"fleet/node/agent/gossipring"
	"fleet/node/agent/hostcert"
	"fleet/node/agent/hoststatus"
	"fleet/node/agent/quorumrole"
	"fleet/node/agent/raftmember"
	"fleet/node/agent/self"
	"fleet/node/agent/trustexchange"
	"fleet/node/agent/truststore"
	"fleet/node/agent/voter"
	"fleet/node/cluster/gossipkeys"
	"fleet/node/cluster/rootrecovery"
	"fleet/node/cluster/roster"
	"fleet/node/feature/inventory"
	"fleet/node/feature/statemanager"
	"fleet/node/feature/upgradestep"
	"fleet/node/fleet"
	"fleet/node/lib/lifecycle"
	"fleet/node/peer/presence"
	"fleet/node/peer/quiet"
	"fleet/node/peer/rpc"
	"fleet/raftfsm/entry"
)

// Config lists what a Sender needs.
type Config struct {
	Self        *self.Host
	View        *fleetview.View
	Member      raftmember.Current
	Voter       voter.Current
	Addresses   *addressbook.Book
	Role        *quorumrole.Role
	Trust       *truststore.Store
	Credentials *hostcert.Credentials
	Exchange    *trustexchange.Exchange
	Gossip      *gossipring.Ring
	Status      *hoststatus.Reporter

	Life         *lifecycle.Life
	RPC          *rpc.Client // uses the agent identity
	GossipKeys   *gossipkeys.Keys
	Beats        *presence.Beats
	WallClocks   *presence.Clock // the voters' wall clocks
	Heard        *roster.Voters  // the outcome of the heartbeats to each voter
	Roster       *roster.View    // the host list that the voters send
	NextRoot     *rootrecovery.Replacement
	Program      *upgradestep.Upgrader
	Inventory    *inventory.Inventory
	Associations *statemanager.Reconciler

	Rebooted func() bool // see rpc.HeartbeatRequest; it always returns the same

	Boot    string // identifies this run of the agent
	Version string // of the binary
	Now     func() time.Time
	Logger  *slog.Logger
}

// Sender sends heartbeats, and applies the voters' replies.
type Sender struct {
	cfg Config

	sender quiet.Sender
}

// New returns a Sender.
func New(cfg Config) *Sender {
	return &Sender{cfg: cfg}
}

// Heartbeat sends a heartbeat to one voter and applies the updates in its response.
func (hb *Sender) Heartbeat(ctx context.Context, voter fleet.NodeID) (time.Time, error) {
	if gone := hb.cfg.Self.Gone(); gone != nil {
		return time.Time{}, self.GoneError(gone)
	}
	voterTime, err := hb.askVoter(ctx, voter)
	hb.cfg.Heard.Note(voter, hb.cfg.Now(), err)
	return voterTime, err
}

// Excused reports whether a voter needs no heartbeat now. In a large fleet, a voter lets hosts omit
// heartbeats for a while, provided that the request would be the same as the last one.
func (hb *Sender) Excused(voter fleet.NodeID) bool {
	if hb.cfg.Self.Gone() != nil {
		return false
	}
	return hb.sender.Excused(hb.cfg.RPC, voter, func(voter fleet.NodeID) *rpc.HeartbeatRequest {
		return hb.request(voter, hb.cfg.Member())
	})
}

// request returns a heartbeat without its nonce. member is nil unless this host is a quorum member.
func (hb *Sender) request(voter fleet.NodeID, member *raftmember.Member) *rpc.HeartbeatRequest {
	// Only the host's usual voters may excuse it from heartbeats, and quorum members are never excused.
	mayBeExcused := member == nil && slices.Contains(hb.cfg.Beats.Regular(), voter)

	trust := hb.cfg.Self.Trust()
	req := &rpc.HeartbeatRequest{
		Version:      hb.cfg.Version,
		TrustVersion: trust.Version,
		TrustEpoch:   trust.Epoch,
		ViewIndex:    hb.cfg.Roster.At(voter, trust.VoterIDs()),
		Boot:         hb.cfg.Boot,
		Rebooted:     hb.cfg.Rebooted(),
		Warnings:     hb.WarningCodes(),
		Quorum:       member != nil && member.AddedToRaft(),
		Program:      hb.cfg.Program.Digest(),
		Keys:         hb.cfg.GossipKeys.Wanted(),

		Inventory:   hb.cfg.Inventory.Digest(),
		Assignments: hb.cfg.Associations.Digest(),
		Unpacks:     true, // this release can read a packed host list
		Level:       entry.MaxLevel,
		Regular:     mayBeExcused,

		Capabilities: fleet.OwnCapabilities(),
	}

	// While an upgrade can be rolled back, the host rejects the first change of the root key, which
	// the previous binary could not read. Voters judge by the feature level whether a host can accept
	// a new root key. Report no level, so that they keep warning about this host.
	hasFirstRootKey := trust.Succession == nil
	if hasFirstRootKey && hb.cfg.Self.UpgradeUnconfirmed() {
		req.Level = 0
	}
	return req
}

// askVoter exchanges one heartbeat with a voter, and returns the voter's fleet time.
func (hb *Sender) askVoter(ctx context.Context, voter fleet.NodeID) (time.Time, error) {
	member := hb.cfg.Member()
	req := hb.request(voter, member)
	rand.Read(req.Nonce[:]) // the response must echo it, which proves that its time is fresh

	sent := hb.cfg.Now()
	resp, err := hb.sender.Send(ctx, hb.cfg.RPC, voter, req)
	if fleetErr, ok := errors.AsType[*fleet.Error](err); ok && fleetErr.Code == fleet.CodeNotOfQuorum {
		// The peer is a former voter, and its trust.json lists the current ones.
		return time.Time{}, errors.Join(err, hb.cfg.Exchange.OverRPC(ctx, hb.cfg.RPC, rpc.Agent(voter)))
	}
	if err != nil {
		return time.Time{}, err
	}
	if err := resp.Unpack(); err != nil {
		return time.Time{}, err
	}
	if resp.Nonce != req.Nonce {
		return time.Time{}, fleet.Errorf(fleet.Invalid, "heartbeat response from %s has the wrong nonce",
			hb.cfg.View.DisplayName(voter))
	}

	hb.applyReply(voter, member, req, resp, sent)
	hb.cfg.Life.MarkReady()
	return time.Unix(0, resp.Time), nil
}

// applyReply applies the updates in a voter's response. member is the member for which req was built.
func (hb *Sender) applyReply(
	voter fleet.NodeID, member *raftmember.Member, req *rpc.HeartbeatRequest, resp *rpc.HeartbeatResponse, sent time.Time,
) {
	// trust.json comes first, because the Raft removal and the node record are checked against it.
	if len(resp.Trust) > 0 {
		if err := hb.cfg.Trust.Adopt(resp.Trust); err != nil {
			hb.cfg.Logger.Warn("rejected trust.json from a voter", "peer", voter, "err", err)
		}
	}

	hb.cfg.NextRoot.RecordAnnouncement(voter, resp.NextRoot)
	hb.cfg.GossipKeys.Update(resp.Keys, req.Keys)
	hb.cfg.View.SetLastReply(&fleetview.Reply{Starts: resp.Starts, Clones: resp.Clones, Level: resp.Level})

	// resp.Time is fleet time, which can be ahead of the voter's own clock.
	voterClock := time.Unix(0, resp.Time-resp.Ahead)
	hb.cfg.WallClocks.Heard(voter, voterClock, sent)

	if hostRemoved := hb.cfg.Roster.Merge(voter, resp); hostRemoved {
		hb.cfg.Trust.Recheck() // closes the connections to that host
	}

	// Raft does not contact a member after its removal, so the member learns of it here.
	if req.Quorum {
		hb.cfg.Role.HandleRaftRemoval(member, voter, resp)
	}
	hb.syncName()
	hb.cfg.Associations.ObserveDigest(voter, resp.Assignments)

	// Only the leader tests whether it can dial this host, and a failure takes the host out of gossip.
	// A voter's own claim to lead is not enough for that: K voters, the signing threshold, must agree.
	if hb.cfg.Roster.Leads(voter, hb.cfg.Self.Trust().K) {
		dial := presence.Dial(resp.Dial)
		if changed := hb.cfg.Gossip.Inbound.Set(dial); changed {
			hb.cfg.Logger.Info("the leader tested inbound connectivity to this host", "answered", dial == presence.DialOK)
		}
	}

	hb.cfg.Heard.RecordVersion(voter, resp.Version, hb.cfg.Now())
	if len(resp.NodeRecord) > 0 {
		hb.cfg.Credentials.SetRecord(resp.NodeRecord)
	}
	if err := hb.cfg.Addresses.SavePeers(); err != nil {
		hb.cfg.Logger.Warn("cannot save the voters' addresses", "err", err)
	}
}

// syncName adopts this host's name from the registry, and saves it in case the agent starts
// without a quorum.
func (hb *Sender) syncName() {
	name := hb.cfg.Roster.Name(hb.cfg.Self.ID())
	was := hb.cfg.Self.Name()
	if name == "" || name == was {
		return
	}

	hb.cfg.Self.SetName(name)
	hb.cfg.Logger.Info("this host was renamed", "name", name, "was", was)
	if err := hb.cfg.Self.Dir().SaveName(hb.cfg.Self.Info(), name); err != nil {
		hb.cfg.Logger.Warn("cannot save the new host name", "err", err)
	}
}

// WarningCodes returns the codes of this host's current warnings.
func (hb *Sender) WarningCodes() []string {
	var codes []string
	for _, w := range hb.cfg.Status.HostWarnings() {
		if len(codes) < rpc.MaxWarnings && !slices.Contains(codes, w.Code) {
			codes = append(codes, w.Code)
		}
	}
	return codes
}

// Health probes every voter and returns the health of the quorum.
func (hb *Sender) Health(ctx context.Context) fleet.Health {
	if gone := hb.cfg.Self.Gone(); gone != nil {
		return fleet.Health{Status: fleet.HealthCritical, Message: gone.Message}
	}

	voters := hb.cfg.Self.Voters()
	leader := hb.cfg.View.Leader()
	members := hb.probeVoters(ctx, voters, leader)

	answering := 0
	for _, m := range members {
		if m.Reachable {
			answering++
		}
	}

	h := fleet.HealthOf(len(voters), answering, leader != "")
	if m := hb.cfg.Voter(); m != nil && h.Status != fleet.HealthCritical {
		if err := m.Checks.Disagreement(); err != nil {
			h.Status = fleet.HealthCritical
			h.Message = err.Error()
		}
	}
	h.Members = members
	return h
}

// probeVoters describes each voter. It sends a heartbeat to all others at once, to find out which
// are reachable.
func (hb *Sender) probeVoters(ctx context.Context, voters []fleet.NodeID, leader fleet.NodeID) []fleet.QuorumMember {
	ctx, cancel := context.WithTimeout(ctx, hoststatus.HealthTimeout)
	defer cancel()

	members := make([]fleet.QuorumMember, len(voters))
	var wg sync.WaitGroup
	for i, voter := range voters {
		m := &members[i]
		*m = fleet.QuorumMember{
			InstanceId: voter,
			Name:       hb.cfg.Roster.Name(voter),
			Role:       fleet.RoleNameVoter,
			Leader:     voter == leader,
		}
		if at := hb.cfg.Addresses.Of(voter); len(at) > 0 {
			m.Address = at[0]
		}
		if voter == hb.cfg.Self.ID() && hb.cfg.Member() != nil {
			m.Name = hb.cfg.Self.Name()
			m.Reachable = true
			continue
		}

		wg.Go(func() {
			_, err := hb.askVoter(ctx, voter)
			m.Reachable = err == nil
		})
	}
	wg.Wait()
	return members
}
