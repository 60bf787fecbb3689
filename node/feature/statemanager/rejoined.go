package statemanager

// A machine that enrolls again gets the labels of its new activation, which can take it out of
// a recording policy. The voters only warn of that. They cannot prove that two hosts are one
// machine, and names and addresses are also reused for good reasons.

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
	for _, d := range v.Definitions(fleet.RecordingPolicyType, "", "", 0) {
		p, err := recording.Parse(v.DefinedContent(d.Newest().Content))
		if err != nil {
			continue // a removal has no content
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

func recentRejoins(v state.View, online func(fleet.NodeID) bool) (rejoins []rejoin) {
	now := v.LastStamp()
	nodes := v.Nodes()

	// Many hosts can share a name. Keeping only the newest avoids comparing all pairs.
	byName := map[string]*fleet.Node{}
	byAddress := map[string]*fleet.Node{}
	keepNewest := func(hosts map[string]*fleet.Node, key string, n *fleet.Node) {
		if key != "" && (hosts[key] == nil || hosts[key].Enrolled < n.Enrolled) {
			hosts[key] = n
		}
	}
	for _, n := range nodes {
		if now-n.Enrolled < rejoinPeriod {
			keepNewest(byName, strings.ToLower(n.Name), n)
			keepNewest(byAddress, n.Address, n)
		}
	}

	addSuccessors := func(before *fleet.Node, left int64) {
		for _, after := range []*fleet.Node{byName[strings.ToLower(before.Name)], byAddress[before.Address]} {
			if after != nil && after.Enrolled > before.Enrolled && after.Enrolled-left < rejoinPeriod {
				rejoins = append(rejoins, rejoin{before, after})
			}
		}
	}
	for _, removal := range v.Removals() {
		if removal.ReplacedBy == "" { // a replacement inherits the labels
			addSuccessors(&removal.Node, removal.At)
		}
	}
	for _, n := range nodes {
		if !online(n.ID) { // root can delete the data directory without leaving the fleet
			addSuccessors(n, now)
		}
	}
	return rejoins
}
