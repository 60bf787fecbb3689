package node

import (
	"context"
	"crypto/rand"
	"errors"
	"slices"
	"sync"
	"time"

	"fleet/node/agent/fleetview"
	"fleet/node/agent/raftmember"
	"fleet/node/agent/self"
	"fleet/node/fleet"
	"fleet/node/peer/presence"
	"fleet/node/peer/quiet"
	"fleet/node/peer/rpc"
	"fleet/raftfsm/entry"
)

// heartbeats sends heartbeats, and applies the voters' replies.
type heartbeats struct {
	*system
	statusReport *statusReport

	sender quiet.Sender
}

// Heartbeat sends a heartbeat to one voter and applies the updates in its response.
func (hb *heartbeats) Heartbeat(ctx context.Context, voter fleet.NodeID) (time.Time, error) {
	if gone := hb.self.Gone(); gone != nil {
		return time.Time{}, self.GoneError(gone)
	}
	voterTime, err := hb.askVoter(ctx, voter)
	hb.heard.Note(voter, hb.cfg.Now(), err)
	return voterTime, err
}

// Excused reports whether a voter needs no heartbeat now.
func (hb *heartbeats) Excused(voter fleet.NodeID) bool {
	if hb.self.Gone() != nil {
		return false
	}
	return hb.sender.Excused(hb.rpc, voter, func(voter fleet.NodeID) *rpc.HeartbeatRequest {
		return hb.request(voter, hb.raftMember())
	})
}

// request returns a heartbeat without its nonce. member is nil unless this host is a quorum member.
func (hb *heartbeats) request(voter fleet.NodeID, member *raftmember.Member) *rpc.HeartbeatRequest {
	trust := hb.self.Trust()
	req := &rpc.HeartbeatRequest{
		Version:      hb.cfg.Version,
		TrustVersion: trust.Version,
		TrustEpoch:   trust.Epoch,
		ViewIndex:    hb.view.At(voter, trust.VoterIDs()),
		Boot:         hb.boot,
		Warnings:     hb.warnings(),
		Quorum:       member != nil && member.AddedToRaft(),
		Program:      hb.program.Digest(),
		Keys:         hb.ringKeys.Wanted(),

		Inventory:   hb.inventory.Digest(),
		Assignments: hb.assignments.Digest(),
		Unpacks:     true,
		Level:       entry.MaxLevel,
		Regular:     member == nil && slices.Contains(hb.beats.Regular(), voter),
	}

	if trust.Succession == nil && hb.self.UpgradeUnconfirmed() {
		req.Level = 0 // package truststore accepts no new root key yet, and the voters must keep reporting that
	}
	return req
}

// askVoter exchanges one heartbeat with a voter, and returns the voter's fleet time.
func (hb *heartbeats) askVoter(ctx context.Context, voter fleet.NodeID) (time.Time, error) {
	member := hb.raftMember()
	req := hb.request(voter, member)
	rand.Read(req.Nonce[:])

	sent := hb.cfg.Now()
	resp, err := hb.sender.Send(ctx, hb.rpc, voter, req)
	if fleetErr, ok := errors.AsType[*fleet.Error](err); ok && fleetErr.Code == fleet.CodeNotOfQuorum {
		// The peer is a former voter, and its trust.json lists the current ones.
		return time.Time{}, errors.Join(err, hb.trustExchange.OverRPC(ctx, hb.rpc, rpc.Agent(voter)))
	}
	if err == nil {
		err = resp.Unpack()
	}
	if err != nil {
		return time.Time{}, err
	}
	if resp.Nonce != req.Nonce {
		return time.Time{}, fleet.Errorf(fleet.Invalid, "heartbeat response from %s has the wrong nonce", hb.fleetView.DisplayName(voter))
	}

	hb.applyReply(voter, member, req, resp, sent)
	hb.life.MarkReady()
	return time.Unix(0, resp.Time), nil
}

// applyReply applies the updates in a voter's response. member is the member for which req was built.
func (hb *heartbeats) applyReply(
	voter fleet.NodeID, member *raftmember.Member, req *rpc.HeartbeatRequest, resp *rpc.HeartbeatResponse, sent time.Time,
) {
	// trust.json comes first, because the Raft removal and the node record are checked against it.
	if len(resp.Trust) > 0 {
		if err := hb.trustStore.Adopt(resp.Trust); err != nil {
			hb.log.Warn("rejected trust.json from a voter", "peer", voter, "err", err)
		}
	}

	hb.nextRoot.RecordAnnouncement(voter, resp.NextRoot)
	hb.ringKeys.Update(resp.Keys, req.Keys)
	hb.fleetView.SetLastReply(&fleetview.Reply{Starts: resp.Starts, Clones: resp.Clones, Level: resp.Level})
	hb.wallClocks.Heard(voter, time.Unix(0, resp.Time-resp.Ahead), sent)

	if hb.view.Merge(voter, resp) {
		hb.trustStore.Recheck()
	}
	if req.Quorum {
		hb.quorumRole.HandleRaftRemoval(member, voter, resp)
	}
	hb.syncName()
	hb.assignments.ObserveDigest(voter, resp.Assignments)

	if hb.view.Leads(voter, hb.self.Trust().K) {
		dial := presence.Dial(resp.Dial)
		if changed := hb.gossipRing.Inbound.Set(dial); changed {
			hb.log.Info("the leader tested inbound connectivity to this host", "answered", dial == presence.DialOK)
		}
	}

	hb.heard.RecordVersion(voter, resp.Version, hb.cfg.Now())
	if len(resp.NodeRecord) > 0 {
		hb.credentials.SetRecord(resp.NodeRecord)
	}
	if err := hb.addressBook.SavePeers(); err != nil {
		hb.log.Warn("cannot save the voters' addresses", "err", err)
	}
}

// syncName adopts this host's name from the registry, and saves it in case the agent starts
// without a quorum.
func (hb *heartbeats) syncName() {
	name := hb.view.Name(hb.self.ID())
	was := hb.Name()
	if name == "" || name == was {
		return
	}

	hb.self.SetName(name)
	hb.log.Info("this host was renamed", "name", name, "was", was)
	if err := hb.self.Dir().SaveName(hb.self.Info(), name); err != nil {
		hb.log.Warn("cannot save the new host name", "err", err)
	}
}

// warnings returns the codes of this host's current warnings.
func (hb *heartbeats) warnings() []string {
	var codes []string
	for _, w := range hb.statusReport.hostWarnings() {
		if len(codes) < rpc.MaxWarnings && !slices.Contains(codes, w.Code) {
			codes = append(codes, w.Code)
		}
	}
	return codes
}

// healthTimeout is how long Health waits for a voter.
const healthTimeout = 3 * time.Second

// Health probes every voter and returns the health of the quorum.
func (hb *heartbeats) Health(ctx context.Context) fleet.Health {
	if gone := hb.self.Gone(); gone != nil {
		return fleet.Health{Status: fleet.HealthCritical, Message: gone.Message}
	}

	ctx, cancel := context.WithTimeout(ctx, healthTimeout)
	defer cancel()

	voters := hb.Voters()
	leader := hb.Leader()
	members := make([]fleet.QuorumMember, len(voters))
	var wg sync.WaitGroup
	for i, voter := range voters {
		m := &members[i]
		*m = fleet.QuorumMember{InstanceId: voter, Name: hb.view.Name(voter), Role: fleet.RoleNameVoter, Leader: voter == leader}
		if at := hb.addressBook.Of(voter); len(at) > 0 {
			m.Address = at[0]
		}
		if voter == hb.self.ID() && hb.raftMember() != nil {
			m.Name = hb.Name()
			m.Reachable = true
			continue
		}

		wg.Go(func() {
			_, err := hb.askVoter(ctx, voter)
			m.Reachable = err == nil
		})
	}
	wg.Wait()

	answering := 0
	for _, m := range members {
		if m.Reachable {
			answering++
		}
	}

	h := fleet.HealthOf(len(voters), answering, leader != "")
	if m := hb.voter.Load(); m != nil && h.Status != fleet.HealthCritical {
		if err := m.Checks.Disagreement(); err != nil {
			h.Status = fleet.HealthCritical
			h.Message = err.Error()
		}
	}
	h.Members = members
	return h
}
