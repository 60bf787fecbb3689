// Package hoststatus collects this host's status and warnings from its services, for the local
// socket, metrics and heartbeats.
package hoststatus

import (
	"context"
	"crypto/x509"
	"errors"
	"io/fs"
	"os"
	"slices"
	"strings"
	"time"

	"fleet/node/agent/addressbook"
	"fleet/node/agent/cloneguard"
	"fleet/node/agent/diskspace"
	"fleet/node/agent/fleetview"
	"fleet/node/agent/gossipring"
	"fleet/node/agent/part"
	"fleet/node/agent/quorumrole"
	"fleet/node/agent/self"
	"fleet/node/agent/truststore"
	"fleet/node/agent/voter"
	"fleet/node/cluster/enrollment"
	"fleet/node/cluster/rootrecovery"
	"fleet/node/cluster/roster"
	"fleet/node/command/receiver"
	"fleet/node/fleet"
	"fleet/node/lib/lifecycle"
	"fleet/node/peer/presence"
	"fleet/node/spec/warning"
	"fleet/node/system/process"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/quorum"
)

// Config lists what a Reporter needs.
type Config struct {
	Self      *self.Host
	View      *fleetview.View
	Voter     voter.Current
	Addresses *addressbook.Book
	Role      *quorumrole.Role
	Trust     *truststore.Store
	Clones    *cloneguard.Guard
	Gossip    *gossipring.Ring
	Disk      *diskspace.Space

	Life       *lifecycle.Life
	Beats      *presence.Beats
	Clock      *presence.Clock // fleet time
	WallClocks *presence.Clock // the voters' wall clocks
	Heard      *roster.Voters  // the outcome of the heartbeats to each voter
	Roster     *roster.View    // the host list that the voters send
	NextRoot   *rootrecovery.Replacement
	Orders     *receiver.Orders
	HostParts  []part.Named

	Version  string // of the binary
	Settings map[string]string
	Cgroups  *process.Cgroups
	Now      func() time.Time
}

// Reporter builds this host's status and warnings.
type Reporter struct {
	cfg Config
}

// New returns a Reporter.
func New(cfg Config) *Reporter {
	return &Reporter{cfg: cfg}
}

// LocalStatus returns the status that this host serves on its local socket.
func (sr *Reporter) LocalStatus() fleet.LocalStatus {
	now := sr.cfg.Now()
	s := fleet.LocalStatus{
		Version:         sr.cfg.Version,
		FleetId:         sr.cfg.Self.Fleet(),
		FleetName:       sr.cfg.Self.Info().Name,
		InstanceId:      sr.cfg.Self.ID(),
		Name:            sr.cfg.Self.Name(),
		Role:            sr.cfg.View.Role(),
		DataDir:         sr.cfg.Self.Dir().Path(),
		Address:         sr.cfg.Addresses.Address(),
		Leader:          sr.cfg.View.Leader(),
		HeartbeatAge:    -1, // until a voter has responded
		RingAlive:       sr.cfg.Gossip.Alive(),
		OpenInvocations: sr.cfg.Orders.Open(),
		Disk:            sr.cfg.Disk.Budget.State(),
		Warnings:        sr.ownWarnings(),
		Containment:     sr.cfg.Cgroups.String(),
		Settings:        sr.cfg.Settings,
	}

	switch dial, _ := sr.cfg.Gossip.Inbound.Get(); dial {
	case presence.DialOK:
		s.Reach = fleet.ReachDirect
	case presence.DialFailed:
		s.Reach = fleet.ReachReverse
	}
	if at, ok := sr.cfg.Clock.FleetTime(); ok {
		s.FleetTime = fleet.InstantOf(at.UnixNano())
	}
	if heard := sr.cfg.Beats.LastHeard(); !heard.IsZero() {
		age := now.Sub(heard)
		s.HeartbeatAge = age.Seconds()
		s.QuorumReachable = age < sr.cfg.View.LostAfter() && s.Leader != "" && !sr.cfg.Self.Left()
	}

	if m := sr.cfg.Voter(); m != nil {
		s.Warnings = append(s.Warnings, sr.memberWarnings(m)...)

		// Leave out the silenced warnings. Silences are in the replicated state, which other hosts lack.
		silences, _ := m.Store().Silences(now.UnixNano())
		s.Warnings, _ = warning.Silences(silences).Split(s.Warnings)
	} else {
		s.Warnings = append(s.Warnings, sr.cfg.NextRoot.Warnings()...)
	}

	if s.Role != fleet.RoleNameVoter {
		if fingerprint, err := sr.cfg.Role.Fingerprint(); err == nil {
			s.Candidate = fingerprint
		}
	}
	return s
}

// memberWarnings returns the warnings that only a quorum member can report.
func (sr *Reporter) memberWarnings(m *voter.Voter) []fleet.Warning {
	ws := m.QuorumWarnings()
	ws = append(ws, m.FleetWarnings()...)

	standing := m.API.StandingWarnings(sr.cfg.Life.Context(), m.Store().Snapshot())
	return append(ws, standing...)
}

// ownWarnings is HostWarnings with this host as their subject, as in the voters' list.
func (sr *Reporter) ownWarnings() []fleet.Warning {
	ws := sr.HostWarnings()
	for i := range ws {
		ws[i].Subject = sr.cfg.Self.Name()
	}
	return ws
}

// HealthTimeout is how long a local query waits for a voter.
const HealthTimeout = 3 * time.Second

// LocalWarnings returns the warnings of this host. A quorum member adds those of the whole fleet.
func (sr *Reporter) LocalWarnings(ctx context.Context) (list fleet.WarningList) {
	own := sr.LocalStatus().Warnings
	if m := sr.cfg.Voter(); m != nil {
		ctx, cancel := context.WithTimeout(ctx, HealthTimeout)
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
func (sr *Reporter) Certificates() map[string]time.Time {
	ends := map[string]time.Time{}
	if leaf := sr.cfg.Self.AgentCert().Leaf; leaf != nil {
		ends["agent"] = leaf.NotAfter
	}
	if m := sr.cfg.Voter(); m != nil && !m.Member.Expires().IsZero() {
		ends["quorum"] = m.Member.Expires()
	}
	return ends
}

// LocalNodes returns this host's cached list of the fleet's nodes.
func (sr *Reporter) LocalNodes() fleet.LocalNodes {
	rows, asOf := sr.cfg.Roster.List()
	out := fleet.LocalNodes{}
	if !asOf.IsZero() {
		out.AsOf = fleet.InstantOf(asOf.UnixNano())
	}

	voters := sr.cfg.Self.Voters()
	ring := map[fleet.NodeID]string{}
	if r := sr.cfg.Gossip.Current(); r != nil {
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
		if row.ID == sr.cfg.Self.ID() { // the registry lags after a move or a restore
			address = sr.cfg.Addresses.Address()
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

// HostWarnings returns this host's problems and their remedies.
func (sr *Reporter) HostWarnings() []fleet.Warning {
	var ws []fleet.Warning
	if gone := sr.cfg.Self.Gone(); gone != nil {
		ws = append(ws, warning.Removed.With(gone.Message))
	}
	if fenced := sr.cfg.Role.Fenced.Load(); fenced != nil {
		ws = append(ws, *fenced)
	}

	if m := sr.cfg.Voter(); m != nil {
		if delay := m.Member.Raft.DiskDelay(); delay > quorum.SlowDisk {
			ws = append(ws, warning.QuorumDiskSlow.With(delay.Round(10*time.Millisecond), sr.cfg.Self.Dir().Path()))
		}
		ws = append(ws, part.Warnings(m.Parts)...)
	}
	ws = append(ws, part.Warnings(sr.cfg.HostParts)...)

	ws = append(ws, sr.identityWarnings()...)
	ws = append(ws, sr.cfg.Trust.Warnings()...)
	if offset, ok := sr.cfg.WallClocks.Offset(); ok && offset.Abs() > enrollment.ClockWarning {
		ws = append(ws, warning.ClockOff.With(enrollment.ClockText(offset)))
	}

	if leaf := sr.cfg.Self.AgentCert().Leaf; leaf != nil {
		left := leaf.NotAfter.Sub(sr.cfg.Now())
		lifetime := leaf.NotAfter.Sub(leaf.NotBefore)
		// Renewal is due before the last sixth of the lifetime (see hostcert.RenewalDue), so it is now overdue.
		if left < lifetime/6 {
			ws = append(ws, warning.CertificateExpiring.With(leaf.NotAfter.UTC().Format(time.DateOnly)))
		}
	}

	ws = append(ws, sr.cfg.Clones.Warnings()...)
	ws = append(ws, sr.cfg.Disk.Warnings()...)
	ws = append(ws, sr.cfg.Gossip.Warnings()...)

	if sr.cfg.Self.Gone() != nil {
		return ws // voters reject a removed host, so connectivity warnings would mislead
	}
	if sr.clockPrecedesVoters() { // the voters and the network are not to blame
		now := sr.cfg.Now().UTC().Format(time.RFC3339)
		return append(ws, warning.ClockOff.With("this host's clock shows "+now+", when the voters' certificates were not valid yet, so it cannot connect to them"))
	}
	return append(ws, sr.connectivityWarnings()...)
}

// clockPrecedesVoters reports whether the clock is so far behind that this host rejects the voters, and
// so cannot ask them for the time. It goes by the issuer of its own certificate, which the root key
// certified together with a voter. Its own certificate could come from a clock that was ahead.
func (sr *Reporter) clockPrecedesVoters() bool {
	own := sr.cfg.Self.AgentCert()
	now := sr.cfg.Now()
	if own.Leaf == nil || !now.Before(own.Leaf.NotBefore) || len(own.Certificate) < 2 {
		return false
	}
	if _, known := sr.cfg.WallClocks.Offset(); known {
		return false
	}

	issuer, err := x509.ParseCertificate(own.Certificate[1])
	return err == nil && now.Before(issuer.NotBefore)
}

// identityWarnings reports that this host was fenced, or shares its identity with another machine.
func (sr *Reporter) identityWarnings() []fleet.Warning {
	host := sr.cfg.Self
	retired := sr.cfg.Role.Retired.Load()
	oldLog := host.File(enrollment.RetiredDir)
	if retired.Superseded(host.Trust(), host.ID()) {
		// The remedies below would harm the machine that has replaced this one.
		return []fleet.Warning{warning.Superseded.With(retired.Message, host.Name(), oldLog)}
	}

	var ws []fleet.Warning
	if retired != nil && retired.Fenced && pathExists(oldLog) {
		ws = append(ws, warning.Fenced.With(retired.Message, oldLog, host.Name()))
	}

	clones := strings.Join(sr.cfg.View.LastReply().Clones, " and ")
	if clones == "" {
		return ws
	}
	if host.Trust().VotesAfterRecovery(host.ID()) {
		return append(ws, warning.RestoredVoterCloned.With(host.Name(), host.ID(), clones))
	}
	return append(ws, warning.Cloned.With(clones))
}

// connectivityWarnings returns the warnings about this host's heartbeats to the voters.
func (sr *Reporter) connectivityWarnings() []fleet.Warning {
	bestAddress := func(id fleet.NodeID) string {
		if addrs := sr.cfg.Addresses.Of(id); len(addrs) > 0 {
			return addrs[0]
		}
		return ""
	}
	recovered := sr.cfg.Self.Trust().Epoch > quorumrole.FirstEpoch
	return sr.cfg.Heard.Warnings(sr.cfg.Self.Voters(), recovered, sr.cfg.View.DisplayName, bestAddress,
		sr.cfg.Version, sr.cfg.Now(), sr.cfg.View.HeartbeatInterval())
}

// pathExists reports false only if path is known not to exist.
func pathExists(path string) bool {
	_, err := os.Lstat(path)
	return !errors.Is(err, fs.ErrNotExist)
}

// readyTimeout bounds the consistent read in CheckHealthy.
const readyTimeout = 10 * time.Second

// CheckHealthy returns an error until this host is fully operational again after an upgrade:
// it knows fleet time, the fleet is recent enough for this release and, if it is a quorum member,
// its log has caught up. voted is whether it was a voter before.
func (sr *Reporter) CheckHealthy(ctx context.Context, voted bool) error {
	if _, ok := sr.cfg.Clock.FleetTime(); !ok {
		sr.cfg.Beats.Kick()
		return errors.New("not enough voters have responded to establish fleet time")
	}
	if err := entry.CheckFleetLevel(sr.cfg.View.LastReply().Level); err != nil {
		return err
	}

	m := sr.cfg.Voter()
	switch {
	case m == nil && voted:
		// A host whose Raft store is rejected keeps running without voting. Report that, so that a
		// binary that cannot read its predecessor's data is not rolled out to the next voter.
		if fenced := sr.cfg.Role.Fenced.Load(); fenced != nil {
			return errors.New(fenced.Message)
		}
		return errors.New("the host has not rejoined the quorum")
	case m == nil:
		return nil
	}

	ctx, cancel := context.WithTimeout(ctx, readyTimeout)
	defer cancel()
	_, err := m.StateWriter.Read(ctx, false)
	return err
}
