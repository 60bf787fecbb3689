package statusapi

// The leader regularly observes the fleet's status, and turns each change into an event, such as a
// new warning or a lost host. This file makes one such observation.
//
// Two warnings have similar names. VoterUnreachable comes from the quorum, which has lost one of its
// members. VotersUnreachable comes from the heartbeats of hosts that cannot reach some voters.

import (
	"context"
	"slices"
	"strings"
	"time"

	"fleet/node/api/clusterview"
	"fleet/node/api/scope"
	"fleet/node/feature/events"
	"fleet/node/fleet"
	"fleet/node/spec/warning"
	"fleet/raftfsm/state"
)

// wholeFleet is the Host of a warning that is not about a single host.
const wholeFleet fleet.NodeID = ""

// heartbeatWarnings returns all warnings from the heartbeats of hosts, regardless of silences.
func heartbeatWarnings(cluster *clusterview.View, hosts ...*fleet.Node) []fleet.Warning {
	return hostWarnings(cluster, hosts, nil, nil)
}

// sharedWarning reports whether a warning has a single cause that all affected hosts share.
func sharedWarning(w fleet.Warning) bool {
	return w.Code == warning.VotersUnreachable.Code || w.Code == warning.VersionSkew.Code
}

// Observe returns the offline hosts and the warnings that GetStatus gives an administrator.
// Warnings are listed per host, so that an existing warning on one host does not mask the same
// warning on another.
func (h *Handlers) Observe(ctx context.Context, store *state.Store) (events.Observation, error) {
	sc := scope.Unlimited(store)
	view, err := h.Cluster.Fetch(ctx)
	if err != nil {
		return events.Observation{}, err
	}

	o := events.Observation{Time: view.Now, Offline: map[fleet.NodeID]time.Time{}}
	var affected []*fleet.Node // the online hosts that have a warning
	for _, n := range store.Nodes() {
		seen := view.Seen[n.ID]
		hasWarning := len(seen.Warnings) > 0 || seen.Clones != nil || seen.Starts >= fleet.UnstableStarts
		if view.Ping(n.ID) != fleet.PingOnline {
			o.Offline[n.ID] = seen.LastSeen
		} else if hasWarning {
			affected = append(affected, n)
		}
	}

	addHeartbeatWarnings(&o, view, affected)
	addWarnings(&o, wholeFleet, quorumWarnings(view, sc))

	// Standing work is what runs without an operator, such as windows and associations.
	standing, err := h.standingWarnings(ctx, sc)
	if err != nil {
		return o, err
	}
	o.Warnings = append(o.Warnings, standing...)

	// These are the problems that this voter has detected in the quorum, such as clock skew.
	if h.OwnWarnings != nil {
		addWarnings(&o, wholeFleet, h.OwnWarnings())
	}

	markSecondary(view, o)

	// The event for a fleet-wide warning lists the hosts that it is about, in the field Others.
	for i := range o.Warnings {
		w := &o.Warnings[i]
		if w.Host != wholeFleet {
			continue
		}
		if sharedWarning(w.Warning) {
			w.Others = hostsReporting(view, w.Warning, affected)
		} else if w.Code == warning.VoterUnreachable.Code {
			w.Others = unreachableVotersIn(w.Message, view, store)
		}
	}
	return o, nil
}

// addHeartbeatWarnings adds the warnings that hosts have reported. Each is listed for its host,
// except that one with a shared cause is listed once, for the fleet.
func addHeartbeatWarnings(o *events.Observation, cluster *clusterview.View, hosts []*fleet.Node) {
	for _, n := range hosts {
		ofHost := heartbeatWarnings(cluster, n)
		addWarnings(o, n.ID, slices.DeleteFunc(ofHost, sharedWarning))
	}

	for _, w := range heartbeatWarnings(cluster, hosts...) {
		if sharedWarning(w) {
			o.Warnings = append(o.Warnings, events.Warning{Warning: w, Host: wholeFleet})
		}
	}
}

func addWarnings(o *events.Observation, host fleet.NodeID, warnings []fleet.Warning) {
	for _, w := range warnings {
		o.Warnings = append(o.Warnings, events.Warning{Warning: w, Host: host})
	}
}

// hostsReporting returns those of the candidates whose last heartbeat had a warning.
func hostsReporting(cluster *clusterview.View, w fleet.Warning, candidates []*fleet.Node) (hosts []fleet.NodeID) {
	for _, n := range candidates {
		if slices.Contains(cluster.Seen[n.ID].Warnings, w.Code) {
			hosts = append(hosts, n.ID)
		}
	}
	return hosts
}

// unreachableVotersIn returns the unreachable voters that a message names. The warning
// VoterUnreachable identifies its voter in no other way.
func unreachableVotersIn(message string, cluster *clusterview.View, store *state.Store) (hosts []fleet.NodeID) {
	words := strings.Fields(message)
	for _, server := range cluster.Quorum.Servers {
		if !server.Reachable && slices.Contains(words, store.NodeName(server.ID)) {
			hosts = append(hosts, server.ID)
		}
	}
	return hosts
}

// markSecondary keeps one problem from being reported as several failures. It marks the warnings
// that only duplicate another event, such as a failed run or an offline voter, or that every
// upgrade causes. It modifies o.Warnings in place.
//
// A warning about unreachable voters can outlast the outage that caused it. If no current outage
// explains it, it is marked as lingering instead, which delays its report.
func markSecondary(cluster *clusterview.View, o events.Observation) {
	anyVoterUnreachable := false
	allOffline := true // every unreachable voter is also reported as an offline host
	for _, server := range cluster.Quorum.Servers {
		if server.Reachable {
			continue
		}
		anyVoterUnreachable = true
		if _, offline := o.Offline[server.ID]; !offline {
			allOffline = false
		}
	}

	for i := range o.Warnings {
		w := &o.Warnings[i]
		switch w.Code {
		case warning.WindowMissed.Code, warning.RolloutStopped.Code, warning.NoSpareVoter.Code:
			w.Secondary = true
		case warning.VersionSkew.Code, warning.QuorumHostBehind.Code: // a failed upgrade has its own events
			w.Secondary = true
		case warning.VoterUnreachable.Code:
			// The quorum cannot reach a voter. If that host is offline, it has its own event.
			w.Secondary = allOffline
			w.Lingers = !allOffline
		case warning.VotersUnreachable.Code:
			// Hosts report that they cannot reach some voters. If the quorum has also lost one, the
			// case above covers that.
			w.Secondary = anyVoterUnreachable
			w.Lingers = !anyVoterUnreachable
		}
	}
}
