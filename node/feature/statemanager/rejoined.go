package statemanager

// A recording policy selects, by label, the hosts whose sessions are recorded. A machine that leaves
// the fleet and enrolls again is a new host, with the labels of its new activation (join token), so
// its sessions may no longer be recorded. This file detects that case, but only warns of it. The
// voters cannot prove that two hosts are one machine, and names and addresses are also reused for
// good reasons.

import (
	"slices"
	"strings"
	"time"

	"fleet/node/fleet"
	"fleet/node/spec/nodeset"
	"fleet/node/spec/recording"
	"fleet/node/spec/warning"
	"fleet/raftfsm/state"
)

// rejoinPeriod is how soon after a removal a new host counts as the same machine, and how long
// the warning about it lasts.
const rejoinPeriod = int64(30 * 24 * time.Hour)

// A rejoin is a new host with the name or address of one that is removed or offline.
type rejoin struct{ before, after *fleet.Node }

// rejoinWarnings returns a warning for each policy that has lost hosts through a rejoin.
func rejoinWarnings(v state.View, online func(fleet.NodeID) bool) (warnings []fleet.Warning) {
	rejoins := recentRejoins(v, online)
	const anyPrefix, fromStart, noLimit = "", "", 0
	for _, d := range v.Definitions(fleet.RecordingPolicyType, anyPrefix, fromStart, noLimit) {
		p, err := recording.Parse(v.DefinedContent(d.Newest().Content))
		if err != nil {
			continue // the newest version of a deleted policy has no content
		}

		var names []string
		for _, r := range rejoins {
			policyExisted := d.Versions[0].Stamp <= r.after.Enrolled
			if policyExisted && recording.Covers(p, r.before.Labels) && !recording.Covers(p, r.after.Labels) {
				names = append(names, r.after.Name)
			}
		}

		if len(names) > 0 {
			slices.Sort(names)
			warnings = append(warnings, warning.RecordingEnded.With(d.Name, nodeset.Fold(slices.Compact(names))))
		}
	}
	return warnings
}

// recentRejoins pairs each removed or offline host with the new hosts that may be the same machine.
func recentRejoins(v state.View, online func(fleet.NodeID) bool) (rejoins []rejoin) {
	now := v.LastStamp()
	nodes := v.Nodes()

	recent := newcomers{byName: map[string]*fleet.Node{}, byAddress: map[string]*fleet.Node{}}
	for _, n := range nodes {
		if now-n.Enrolled < rejoinPeriod {
			keepNewest(recent.byName, strings.ToLower(n.Name), n)
			keepNewest(recent.byAddress, n.Address, n)
		}
	}

	for _, removal := range v.Removals() {
		if removal.ReplacedBy == "" { // a replacement inherits the labels, so it is still recorded
			rejoins = append(rejoins, recent.rejoinsOf(&removal.Node, removal.At)...)
		}
	}

	// Root can also delete the agent's data directory and enroll again. The old host is then never
	// removed, and only appears to be offline.
	for _, n := range nodes {
		if !online(n.ID) {
			rejoins = append(rejoins, recent.rejoinsOf(n, now)...)
		}
	}
	return rejoins
}

// newcomers indexes the hosts that enrolled within rejoinPeriod. Many hosts can share a name or an
// address. Keeping only the newest avoids comparing all pairs.
type newcomers struct {
	byName    map[string]*fleet.Node // in lower case
	byAddress map[string]*fleet.Node
}

func keepNewest(hosts map[string]*fleet.Node, key string, n *fleet.Node) {
	if key != "" && (hosts[key] == nil || hosts[key].Enrolled < n.Enrolled) {
		hosts[key] = n
	}
}

// rejoinsOf pairs a host that has left with the newcomers that took its name or address.
func (n newcomers) rejoinsOf(before *fleet.Node, leftAt int64) (rejoins []rejoin) {
	sameName := n.byName[strings.ToLower(before.Name)]
	sameAddress := n.byAddress[before.Address]
	for _, after := range []*fleet.Node{sameName, sameAddress} {
		isNewer := after != nil && after.Enrolled > before.Enrolled
		if isNewer && after.Enrolled-leftAt < rejoinPeriod {
			rejoins = append(rejoins, rejoin{before, after})
		}
	}
	return rejoins
}
