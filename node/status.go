package node

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"maps"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"fleet/node/cluster/control"
	"fleet/node/cluster/enrol"
	"fleet/node/fleet"
	"fleet/node/peer/presence"
	"fleet/node/spec/warning"
	"fleet/raftfsm/quorum"
)

// LocalStatus is what this host says of itself on its local socket.
func (n *Node) LocalStatus() fleet.LocalStatus {
	now := n.cfg.Now()
	s := fleet.LocalStatus{
		Version: n.cfg.Version, FleetId: n.info.Fleet, FleetName: n.info.Name, InstanceId: n.info.Node, Name: n.Name(),
		Role: n.role(), DataDir: n.dir.Path(), Address: n.Address(), Leader: n.Leader(), HeartbeatAge: -1,
		RingAlive: n.ringAlive(), OpenInvocations: n.orders.Open(), Disk: n.disk.State(), Warnings: n.hostWarnings(),
		Containment: n.cfg.Cgroups.String(), Settings: n.cfg.Settings,
	}
	switch dial, _ := n.inbound.get(); dial {
	case presence.Answers:
		s.Reach = fleet.ReachDirect
	case presence.Silent:
		s.Reach = fleet.ReachReverse
	}
	if at, ok := n.clock.FleetTime(); ok {
		s.FleetTime = fleet.InstantOf(at.UnixNano())
	}
	if heard := n.beats.LastHeard(); !heard.IsZero() {
		s.HeartbeatAge = now.Sub(heard).Seconds()
		s.QuorumReachable = now.Sub(heard) < 3*n.heartbeatInterval() && s.Leader != "" && n.gone.Load() == nil
	}
	if m := n.member.Load(); m != nil {
		s.Warnings = append(s.Warnings, m.outlook()...)
		s.Warnings = append(s.Warnings, m.warnings()...)
		if left := m.expires().Sub(now); !m.expires().IsZero() && left < control.CertificateWarning {
			s.Warnings = append(s.Warnings, control.CertificateEnds(n.Name(), left))
		}
	} else {
		s.Warnings = append(s.Warnings, n.nextRoot.Warnings()...)
	}
	if s.Role != fleet.RoleNameVoter {
		if fingerprint, err := n.fingerprint(); err == nil {
			s.Candidate = fingerprint
		}
	}
	return s
}

// healthTime is how long a voter has to answer who asks whether the fleet is well.
const healthTime = 3 * time.Second

// Health asks every voter now.
func (n *Node) Health(ctx context.Context) fleet.Health {
	if gone := n.gone.Load(); gone != nil {
		return fleet.Health{Status: fleet.HealthCritical, Message: gone.Message}
	}
	ctx, cancel := context.WithTimeout(ctx, healthTime)
	defer cancel()
	voters, leader := n.Voters(), n.Leader()
	members := make([]fleet.QuorumMember, len(voters))
	var wg sync.WaitGroup
	for i, voter := range voters {
		m := &members[i]
		*m = fleet.QuorumMember{InstanceId: voter, Name: n.view.Name(voter), Role: fleet.RoleNameVoter, Leader: voter == leader}
		if at := n.addresses(voter); len(at) > 0 {
			m.Address = at[0]
		}
		if voter == n.info.Node && n.member.Load() != nil {
			m.Name, m.Reachable = n.Name(), true
			continue
		}
		wg.Go(func() {
			_, err := n.askVoter(ctx, voter)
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
	if m := n.member.Load(); m != nil && h.Status != fleet.HealthCritical {
		if err := m.checks.Disagreement(); err != nil {
			h.Status, h.Message = fleet.HealthCritical, err.Error()
		}
	}
	h.Members = members
	return h
}

func (n *Node) heartbeatInterval() time.Duration {
	return cmp.Or(n.cfg.Timing.Heartbeat, presence.DefaultInterval)
}

// LocalNodes is this host's own copy of the fleet's list.
func (n *Node) LocalNodes() fleet.LocalNodes {
	rows, asOf := n.view.List()
	out := fleet.LocalNodes{}
	if !asOf.IsZero() {
		out.AsOf = fleet.InstantOf(asOf.UnixNano())
	}
	voters := n.Voters()
	ring := map[fleet.NodeID]string{}
	if r := n.ringRef.Load(); r != nil {
		for _, m := range r.Members() {
			ring[m.Node] = m.State.String()
		}
	}
	for _, row := range rows {
		role := fleet.RoleNameAgent
		if slices.Contains(voters, row.ID) {
			role = fleet.RoleNameVoter
		}
		out.Nodes = append(out.Nodes, fleet.LocalNode{
			InstanceId: row.ID, Name: row.Name, Labels: row.Labels, Address: row.Address, Role: role, Gossip: ring[row.ID],
		})
	}
	return out
}

// hostWarnings says what is wrong with this host and what to do about it.
func (n *Node) hostWarnings() []fleet.Warning {
	var ws []fleet.Warning
	if gone := n.gone.Load(); gone != nil {
		ws = append(ws, warning.Removed.With(gone.Message))
	}
	if fenced := n.fenced.Load(); fenced != nil {
		ws = append(ws, *fenced)
	}
	if m := n.member.Load(); m != nil {
		if delay := m.quorum.DiskDelay(); delay > quorum.SlowDisk {
			ws = append(ws, warning.QuorumDiskSlow.With(delay.Round(10*time.Millisecond), n.dir.Path()))
		}
		ws = append(ws, warningsOf(m.parts)...)
	}
	ws = append(ws, warningsOf(n.parts)...)
	if r := n.retired.Load(); r != nil && r.Fenced && isThere(n.dir.File(enrol.RetiredDir)) {
		ws = append(ws, warning.Fenced.With(r.Message, n.dir.File(enrol.RetiredDir), n.Name()))
	}
	if clones := n.said.Load().clones; len(clones) > 0 {
		ws = append(ws, warning.Cloned.With(strings.Join(clones, " and ")))
	}
	if offset, ok := n.walls.Offset(); ok && offset.Abs() > enrol.ClockWarning {
		ws = append(ws, warning.ClockOff.With(enrol.ClockText(offset)))
	}
	if leaf := n.agentTLS.Load().Leaf; leaf != nil {
		left := leaf.NotAfter.Sub(n.cfg.Now())
		if left < leaf.NotAfter.Sub(leaf.NotBefore)/6 {
			ws = append(ws, warning.CertificateExpiring.With(leaf.NotAfter.UTC().Format(time.DateOnly)))
		}
	}
	ws = append(ws, n.machineWarnings()...)
	ws = append(ws, n.disk.Warnings()...)
	ws = append(ws, n.gossipWarnings()...)
	if n.gone.Load() != nil {
		return ws // the voters refuse a removed host, which is no network fault
	}
	where := func(id fleet.NodeID) string { return strings.Join(n.addresses(id)[:min(1, len(n.addresses(id)))], "") }
	return append(ws, n.heard.Warnings(n.Voters(), n.nameOf, where, n.cfg.Version, n.cfg.Now(), n.heartbeatInterval())...)
}

// isThere reports whether a path exists, as far as can be seen.
func isThere(path string) bool {
	_, err := os.Lstat(path)
	return !errors.Is(err, fs.ErrNotExist)
}

// outlook says how the quorum stands, as this member sees it. (An operator who
// asks the fleet hears the same from node/api, which asks the other voters.)
func (m *member) outlook() []fleet.Warning {
	var ws []fleet.Warning
	trust := m.n.trust.Load()
	if len(trust.Voters) == 1 {
		name := m.n.NameOf(trust.Voters[0].Node)
		ws = append(ws, warning.OneVoter.With(name))
	}
	if m.quorum.Leader() == "" {
		ws = append(ws, warning.NoQuorum.With())
	}
	return ws
}

// warnings says what only this member knows to be wrong with the quorum: which
// voters refused to sign while it led, and when its own certificate ends. A
// voter that does not answer is warned of as such, not as one that refuses.
func (m *member) warnings() []fleet.Warning {
	ws := append(m.control.SizeWarnings(), m.n.nextRoot.Warnings()...)
	if m.Store().PausedSince() != 0 {
		ws = append(ws, warning.AutomationPaused.With())
	}
	for _, p := range m.parts {
		if p, ok := p.part.(fleetWarningPart); ok {
			ws = append(ws, p.FleetWarnings()...)
		}
	}
	if m.n.Leads() {
		ws = append(ws, m.relayWarnings()...)
		refusals := m.signer.Refusals()
		for _, id := range slices.Sorted(maps.Keys(refusals)) {
			switch err := refusals[id]; fleet.KindOf(err) {
			case fleet.Unavailable, fleet.Unknown, fleet.NoQuorum:
			default:
				ws = append(ws, warning.RefusedToSign.With(m.n.NameOf(id), err))
			}
		}
	}
	if trust := m.n.trust.Load(); trust.Epoch > firstEpoch && len(trust.Voters) < 3 {
		ws = append(ws, warning.Recovered.With(trust.Epoch))
	}
	return ws
}

// firstEpoch is that of a fleet that was never recovered.
const firstEpoch = 1

// expires is when the quorum certificate ends; zero once this host has none.
func (m *member) expires() time.Time {
	cert := m.n.quorumTLS.Load()
	if cert == nil {
		return time.Time{}
	}
	return cert.Leaf.NotAfter
}

// nameOf is a host's name as this host knows it, else its ID.
func (n *Node) nameOf(id fleet.NodeID) string {
	if name := n.NameOf(id); name != string(id) {
		return name
	}
	return cmp.Or(n.view.Name(id), string(id))
}
