package attention

// This file has the items about the quorum, the warnings and the hosts' connections.

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"fleet/node/fleet"
	"fleet/node/spec/liveness"
	"fleet/node/spec/warning"
)

var noQuorum = Item{Kind: NoQuorum, Level: Outage, Title: "no quorum", Remedy: "find the missing voters with: fleet quorum ls --stale"}

// ofVoterReboot has the codes of the warnings that the reboot of a voter causes.
var ofVoterReboot = []string{
	warning.VoterUnreachable.Code, warning.VotersUnreachable.Code, warning.NoSpareVoter.Code,
	warning.QuorumWaits.Code, warning.OutputOnOneVoter.Code,
}

func (r *Report) addStatus(s *fleet.GetStatusResult, readsAll bool) {
	// Only a stale read returns a status without a quorum.
	if fleet.HealthOf(s.Voters, s.Reachable, s.Leader != "").Status == fleet.HealthCritical {
		r.add(noQuorum)
	}

	// A single voter warns about that only on its own socket.
	warnings := s.Warnings
	if s.Voters == 1 && readsAll {
		warnings = append(slices.Clip(warnings), warning.OneVoter.With(s.LeaderName))
	}
	warnings, silenced := warning.Silences(s.Silences).Split(warnings)
	r.Silenced += len(s.Silenced) + len(silenced)

	for _, w := range warnings {
		item := warningItem(w)
		if s.VoterRestarting && slices.Contains(ofVoterReboot, w.Code) {
			item.Level = Notice
		}
		r.add(item)
	}

	// A schedule that fails has a warning, but a missing one has none.
	if readsAll && len(s.Backups) == 0 {
		r.add(Item{Kind: NoBackups, Level: Notice, Title: "no backup is scheduled", Remedy: "see: fleet backup schedule put --help"})
	}
}

func warningItem(w fleet.Warning) Item {
	item := Item{Kind: StatusWarning, Level: Warning, Title: w.Message, Remedy: w.Remedy, Subject: w.Subject, WarningCode: w.Code}

	kind, _ := warning.Of(w.Code) // a code of a newer release is its own title
	if kind.Severity == warning.Critical {
		item.Level = Severe
	}

	// The voters know only the code of most hosts' warnings, as in "web1: ClockOff".
	if hosts, onlyCode := strings.CutSuffix(w.Message, ": "+w.Code); onlyCode {
		item.Title = hosts + ": " + kind.Title
	}
	return item
}

// excusedHosts are the hosts whose absence is no problem, because they may be rebooting or are
// silenced. Neither is it a problem that their results are unknown.
type excusedHosts map[fleet.NodeID]bool

func (e excusedHosts) count(hosts []fleet.NodeID) (n int) {
	for _, id := range hosts {
		if e[id] {
			n++
		}
	}
	return n
}

// addAbsentHosts adds the items about hosts that are not online. now is the voter's time.
func (r *Report) addAbsentHosts(absent []fleet.NodeView, now fleet.Instant, silences warning.Silences) excusedHosts {
	excused := excusedHosts{}
	var lost, flapping, unheard, rebooting []string
	for _, n := range absent {
		name := cmp.Or(n.Name, string(n.InstanceId))

		// Voters forget heartbeats when they restart. A host without one gets no grace unless it is
		// new, or else restarting the voters would hide a lost host.
		lastSign := cmp.Or(n.LastPing, n.Enrolled)
		absence := time.Duration(now.Nanos() - lastSign.Nanos())

		switch {
		case silences.Hide(warning.HostOffline.With(name)):
			r.Silenced++
			excused[n.InstanceId] = true
		case absence.Abs() < liveness.RebootGrace && n.Flapping:
			flapping = append(flapping, name)
		case absence.Abs() < liveness.RebootGrace:
			rebooting = append(rebooting, name)
			excused[n.InstanceId] = true
		case n.PingStatus == fleet.PingConnectionLost:
			lost = append(lost, name)
		default:
			unheard = append(unheard, name)
		}
	}

	code, remedy := warning.HostOffline.Code, warning.HostOffline.Remedy
	r.AddHosts(lost, Item{Kind: HostsOffline, Level: Severe, Title: "offline", WarningCode: code, Remedy: remedy})
	r.AddHosts(flapping, Item{Kind: HostsOffline, Level: Severe, Title: "repeatedly offline", WarningCode: code, Remedy: remedy})
	r.AddHosts(unheard, Item{Kind: HostsUnheard, Level: Unknown, Title: "not heard from since the voters started", WarningCode: code, Remedy: remedy})
	r.AddHosts(rebooting, Item{
		Kind: HostsOffline, Level: Notice, WarningCode: code,
		Title:  fmt.Sprintf("offline for less than %.0f minutes", liveness.RebootGrace.Minutes()),
		Remedy: "if this is not a reboot, " + remedy,
	})
	return excused
}
