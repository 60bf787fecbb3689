package node

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"slices"
	"strings"
	"time"

	"fleet/node/agent/part"
	"fleet/node/agent/quorumrole"
	"fleet/node/cluster/control"
	"fleet/node/cluster/enrol"
	"fleet/node/fleet"
	"fleet/node/peer/presence"
	"fleet/node/spec/warning"
	"fleet/raftfsm/quorum"
)

// statusReport builds this host's status and warnings.
type statusReport struct {
	*system
}

// LocalStatus returns the status that this host serves on its local socket.
func (sr *statusReport) LocalStatus() fleet.LocalStatus {
	now := sr.cfg.Now()
	s := fleet.LocalStatus{
		Version:         sr.cfg.Version,
		FleetId:         sr.self.Fleet(),
		FleetName:       sr.self.Info().Name,
		InstanceId:      sr.self.ID(),
		Name:            sr.Name(),
		Role:            sr.fleetView.Role(),
		DataDir:         sr.self.Dir().Path(),
		Address:         sr.addressBook.Address(),
		Leader:          sr.Leader(),
		HeartbeatAge:    -1, // until a voter has responded
		RingAlive:       sr.gossipRing.Alive(),
		OpenInvocations: sr.orders.Open(),
		Disk:            sr.space.Budget.State(),
		Warnings:        sr.ownWarnings(),
		Containment:     sr.cfg.Cgroups.String(),
		Settings:        sr.cfg.Settings,
	}

	switch dial, _ := sr.gossipRing.Inbound.Get(); dial {
	case presence.DialOK:
		s.Reach = fleet.ReachDirect
	case presence.DialFailed:
		s.Reach = fleet.ReachReverse
	}
	if at, ok := sr.clock.FleetTime(); ok {
		s.FleetTime = fleet.InstantOf(at.UnixNano())
	}
	if heard := sr.beats.LastHeard(); !heard.IsZero() {
		age := now.Sub(heard)
		s.HeartbeatAge = age.Seconds()
		s.QuorumReachable = age < sr.fleetView.LostAfter() && s.Leader != "" && !sr.Left()
	}

	if m := sr.voter.Load(); m != nil {
		s.Warnings = append(s.Warnings, m.QuorumWarnings()...)
		s.Warnings = append(s.Warnings, m.FleetWarnings()...)
		if left := m.Member.Expires().Sub(now); !m.Member.Expires().IsZero() && left < control.CertificateWarning {
			s.Warnings = append(s.Warnings, control.CertificateExpiryWarning(sr.Name(), left))
		}
		s.Warnings = append(s.Warnings, m.API.StandingWarnings(sr.Life(), m.Store().Snapshot())...)

		silences, _ := m.Store().Silences(now.UnixNano())
		s.Warnings, _ = warning.Silences(silences).Split(s.Warnings)
	} else {
		s.Warnings = append(s.Warnings, sr.nextRoot.Warnings()...)
	}

	if s.Role != fleet.RoleNameVoter {
		if fingerprint, err := sr.quorumRole.Fingerprint(); err == nil {
			s.Candidate = fingerprint
		}
	}
	return s
}

// ownWarnings is hostWarnings with this host as their subject, as in the voters' list.
func (sr *statusReport) ownWarnings() []fleet.Warning {
	ws := sr.hostWarnings()
	for i := range ws {
		ws[i].Subject = sr.Name()
	}
	return ws
}

// LocalWarnings returns the warnings of this host. A quorum member adds those of the whole fleet.
func (sr *statusReport) LocalWarnings(ctx context.Context) (list fleet.WarningList) {
	own := sr.LocalStatus().Warnings
	if m := sr.voter.Load(); m != nil {
		ctx, cancel := context.WithTimeout(ctx, healthTimeout)
		defer cancel()
		var err error
		list, err = m.API.Warnings(ctx, m.Store().Snapshot())
		if err != nil {
			own = append(own, warning.WarningsUnknown.With(err))
		}
	}
	list.AddOwn(own)
	return list
}

// Certificates returns when this host's certificates expire, by their name in metrics.
func (sr *statusReport) Certificates() map[string]time.Time {
	ends := map[string]time.Time{}
	if leaf := sr.self.AgentCert().Leaf; leaf != nil {
		ends["agent"] = leaf.NotAfter
	}
	if m := sr.voter.Load(); m != nil && !m.Member.Expires().IsZero() {
		ends["quorum"] = m.Member.Expires()
	}
	return ends
}

// LocalNodes returns this host's cached list of the fleet's nodes.
func (sr *statusReport) LocalNodes() fleet.LocalNodes {
	rows, asOf := sr.view.List()
	out := fleet.LocalNodes{}
	if !asOf.IsZero() {
		out.AsOf = fleet.InstantOf(asOf.UnixNano())
	}

	voters := sr.Voters()
	ring := map[fleet.NodeID]string{}
	if r := sr.Ring(); r != nil {
		for _, m := range r.Members() {
			ring[m.Node] = m.State.String()
		}
	}

	for _, row := range rows {
		role := fleet.RoleNameAgent
		if slices.Contains(voters, row.ID) {
			role = fleet.RoleNameVoter
		}
		address := row.Address
		if row.ID == sr.self.ID() { // the registry lags after a move or a restore
			address = sr.addressBook.Address()
		}
		out.Nodes = append(out.Nodes, fleet.LocalNode{
			InstanceId: row.ID,
			Name:       row.Name,
			Labels:     row.Labels,
			Address:    address,
			Role:       role,
			Gossip:     ring[row.ID],
		})
	}
	return out
}

// hostWarnings returns this host's problems and their remedies.
func (sr *statusReport) hostWarnings() []fleet.Warning {
	var ws []fleet.Warning
	if gone := sr.self.Gone(); gone != nil {
		ws = append(ws, warning.Removed.With(gone.Message))
	}
	if fenced := sr.quorumRole.Fenced.Load(); fenced != nil {
		ws = append(ws, *fenced)
	}

	if m := sr.voter.Load(); m != nil {
		if delay := m.Member.Raft.DiskDelay(); delay > quorum.SlowDisk {
			ws = append(ws, warning.QuorumDiskSlow.With(delay.Round(10*time.Millisecond), sr.self.Dir().Path()))
		}
		ws = append(ws, part.Warnings(m.Parts)...)
	}
	ws = append(ws, part.Warnings(sr.parts)...)

	if r := sr.quorumRole.Retired.Load(); r != nil && r.Fenced && pathExists(sr.self.File(enrol.RetiredDir)) {
		ws = append(ws, warning.Fenced.With(r.Message, sr.self.File(enrol.RetiredDir), sr.Name()))
	}
	if clones := sr.fleetView.LastReply().Clones; len(clones) > 0 {
		ws = append(ws, warning.Cloned.With(strings.Join(clones, " and ")))
	}
	if offset, ok := sr.wallClocks.Offset(); ok && offset.Abs() > enrol.ClockWarning {
		ws = append(ws, warning.ClockOff.With(enrol.ClockText(offset)))
	}

	if leaf := sr.self.AgentCert().Leaf; leaf != nil {
		left := leaf.NotAfter.Sub(sr.cfg.Now())
		lifetime := leaf.NotAfter.Sub(leaf.NotBefore)
		// Renewal is due before the last sixth of the lifetime (see hostcert.RenewalDue), so it is now overdue.
		if left < lifetime/6 {
			ws = append(ws, warning.CertificateExpiring.With(leaf.NotAfter.UTC().Format(time.DateOnly)))
		}
	}

	ws = append(ws, sr.cloneGuard.Warnings()...)
	ws = append(ws, sr.space.Budget.Warnings()...)
	ws = append(ws, sr.gossipRing.Warnings()...)

	if sr.self.Gone() != nil {
		return ws // voters reject a removed host, so connectivity warnings would mislead
	}
	return append(ws, sr.connectivityWarnings()...)
}

// connectivityWarnings returns the warnings about this host's heartbeats to the voters.
func (sr *statusReport) connectivityWarnings() []fleet.Warning {
	bestAddress := func(id fleet.NodeID) string {
		if addrs := sr.addressBook.Of(id); len(addrs) > 0 {
			return addrs[0]
		}
		return ""
	}
	recovered := sr.Trust().Epoch > quorumrole.FirstEpoch
	return sr.heard.Warnings(sr.Voters(), recovered, sr.fleetView.DisplayName, bestAddress, sr.cfg.Version, sr.cfg.Now(), sr.fleetView.HeartbeatInterval())
}

// pathExists reports false only if path is known not to exist.
func pathExists(path string) bool {
	_, err := os.Lstat(path)
	return !errors.Is(err, fs.ErrNotExist)
}

// readyTimeout bounds the consistent read in CheckHealthy.
const readyTimeout = 10 * time.Second

// CheckHealthy returns an error until this host is fully operational again after an upgrade:
// it knows fleet time and, if it is a quorum member, its log has caught up. voted is whether
// it was a voter before.
func (sr *statusReport) CheckHealthy(ctx context.Context, voted bool) error {
	if _, ok := sr.clock.FleetTime(); !ok {
		sr.beats.Kick()
		return errors.New("not enough voters have responded to establish fleet time")
	}

	m := sr.voter.Load()
	switch {
	case m == nil && voted:
		// A host whose Raft store is rejected keeps running without voting. Report that, so that a
		// binary that cannot read its predecessor's data is not rolled out to the next voter.
		if fenced := sr.quorumRole.Fenced.Load(); fenced != nil {
			return errors.New(fenced.Message)
		}
		return errors.New("the host has not rejoined the quorum")
	case m == nil:
		return nil
	}

	ctx, cancel := context.WithTimeout(ctx, readyTimeout)
	defer cancel()
	_, err := m.Control.Read(ctx, false)
	return err
}
