package statusapi

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"fleet/node/api/clusterview"
	"fleet/node/api/scope"
	"fleet/node/cluster/statewriter"
	"fleet/node/feature/events"
	"fleet/node/fleet"
	"fleet/node/spec/warning"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// The fleet's warnings have four sources: this voter itself, the quorum's members, the hosts'
// heartbeats, and standing work. Standing work is whatever acts or grants access unattended, such
// as maintenance windows, grants and backup schedules.
//
// An operator can silence a warning, which moves it to a separate list. A caller whose roles have
// limits (scope.Scope.All is false) gets only the warnings about what they may read.

// Warnings returns the warnings that GetStatus gives an administrator, from a snapshot of this voter's state.
func (h *Handlers) Warnings(ctx context.Context, store *state.Store) (fleet.WarningList, error) {
	sc := scope.Unlimited(store)
	view, err := h.Cluster.Fetch(ctx)
	if err != nil {
		return fleet.WarningList{}, err
	}
	return h.warningList(ctx, sc, view, store.Nodes())
}

// StandingWarnings returns the warnings about standing work. Unlike Warnings, it contacts no other voter.
func (h *Handlers) StandingWarnings(ctx context.Context, store *state.Store) (all []fleet.Warning) {
	sc := scope.Unlimited(store)
	standing, err := h.standingWarnings(ctx, sc)
	if err != nil {
		all = append(all, warning.WarningsUnknown.With(err))
	}
	for _, w := range standing {
		all = append(all, w.Warning)
	}
	return all
}

func (h *Handlers) silences(sc *scope.Scope) warning.Silences {
	active, _ := sc.Store.Silences(h.Now().UnixNano())
	return active
}

// warningList returns the warnings that the caller may read. If those about standing work cannot
// be computed, it returns the others together with the error.
func (h *Handlers) warningList(ctx context.Context, sc *scope.Scope, view *clusterview.View,
	nodes []*fleet.Node) (list fleet.WarningList, _ error) {
	var own []fleet.Warning
	if h.OwnWarnings != nil && sc.All {
		own = h.OwnWarnings()
	}
	silences := h.silences(sc)
	all := slices.Concat(own, quorumWarnings(view, sc), hostWarnings(view, nodes, own, silences))
	standing, standingErr := h.standingWarnings(ctx, sc)
	for _, w := range standing {
		all = append(all, w.Warning)
	}

	list.Warnings, list.Silenced = silences.Split(all)
	list.Silences = silences
	if !sc.All {
		// A silence can name a hidden host, so list only those that hide one of the caller's warnings.
		unused := func(s fleet.Silence) bool { return !slices.ContainsFunc(list.Silenced, s.Hides) }
		list.Silences = slices.DeleteFunc(silences, unused)
	}
	list.FleetWide = true
	return list, standingErr
}

// addMissingWarnings adds another voter's warnings to a list, unless it already has them. Voters
// can word the same warning differently.
func addMissingWarnings(list *fleet.WarningList, others []fleet.Warning) {
	known := slices.Concat(list.Warnings, list.Silenced)
	others = slices.DeleteFunc(others, func(w fleet.Warning) bool {
		return slices.ContainsFunc(known, func(k fleet.Warning) bool { return k.Code == w.Code && k.Subject == w.Subject })
	})

	active, silenced := warning.Silences(list.Silences).Split(others)
	list.Warnings = append(list.Warnings, active...)
	list.Silenced = append(list.Silenced, silenced...)
}

// maxStandingWarnings limits the warnings of one code that are listed and not silenced.
const maxStandingWarnings = 20

// standingWarnings returns the warnings about the standing work that the caller may read.
func (h *Handlers) standingWarnings(ctx context.Context, sc *scope.Scope) (all []events.Warning, _ error) {
	in, err := h.Cluster.SurveyInput(ctx)
	if err != nil {
		return nil, err
	}
	survey, err := h.surveys.Get(ctx, sc.Store, in)
	if err != nil {
		return nil, err
	}

	silences := h.silences(sc)
	counts := map[string]int{} // warnings that are not silenced, by code
	for _, work := range survey.Work {
		for _, w := range survey.Warnings(work, sc.Sees) {
			if !sc.SeesWork(work, h.Cluster.FleetTime().UnixNano()) {
				break
			}

			// Silenced warnings do not count toward the limit, or they would crowd out the others.
			silenced := silences.Hide(w)
			if !silenced {
				counts[w.Code]++
			}
			if silenced || counts[w.Code] <= maxStandingWarnings {
				all = append(all, events.Warning{Warning: w, Standing: true, Owner: work.Owner})
			}
		}
	}

	for _, code := range slices.Sorted(maps.Keys(counts)) {
		if more := counts[code] - maxStandingWarnings; more > 0 {
			all = append(all, events.Warning{Warning: warning.MoreWork(code, more), Standing: true})
		}
	}
	return all, nil
}

// unstableWarnings warns about hosts whose agent restarts repeatedly.
func unstableWarnings(cluster *clusterview.View, nodes []*fleet.Node) []fleet.Warning {
	var hosts []string
	for _, n := range nodes {
		if starts := cluster.Seen[n.ID].Starts; starts >= fleet.UnstableStarts {
			hosts = append(hosts, fmt.Sprintf("%s (%d times)", n.Name, starts))
		}
	}
	if len(hosts) == 0 {
		return nil
	}
	return []fleet.Warning{warning.Unstable.With(fleet.FewOf(hosts))}
}

// memberWarnings warns about the visible quorum members that are unreachable, or support a lower
// feature level than another member.
func memberWarnings(cluster *clusterview.View, sc *scope.Scope) []fleet.Warning {
	var all []fleet.Warning
	store := sc.Store
	hidden := func(server statewriter.ServerView) bool { return !sc.Sees(server.ID) }
	servers := slices.DeleteFunc(slices.Clone(cluster.Quorum.Servers), hidden)

	for _, server := range servers {
		switch {
		case server.Reachable:
			continue
		case slices.Contains(cluster.Seen[server.ID].Warnings, fleet.WarnQuorumStore):
			// Its agent has reported why it does not vote: its Raft store is unusable.
			all = append(all, warning.OtherStoreRefused.With(store.NodeName(server.ID)))
		default:
			all = append(all, warning.VoterUnreachable.With(store.NodeName(server.ID)))
		}
	}

	newest := uint32(0)
	for _, server := range cluster.Quorum.Servers {
		newest = max(newest, server.Level)
	}
	const unknownLevel = 0 // of an unreachable member
	for _, server := range servers {
		if server.Level == unknownLevel || server.Level == newest {
			continue
		}
		name := store.NodeName(server.ID)
		all = append(all, warning.QuorumHostBehind.With(name, server.Level, newest))
	}
	return all
}

// quorumWarnings returns the warnings about the quorum's members. A caller who may read everything
// also gets those about the quorum as a whole.
func quorumWarnings(cluster *clusterview.View, sc *scope.Scope) []fleet.Warning {
	all := memberWarnings(cluster, sc)
	if !sc.All {
		return all
	}

	voters, reachable := cluster.Voters()
	majority := voters/2 + 1
	if reachable < voters && reachable == majority {
		all = append(all, warning.NoSpareVoter.With(reachable, voters))
	}

	const mib = 1 << 20
	const nearlyFull = entry.MaxDefined / 10 * 9
	if n := sc.Store.DefinedBytes(); n >= nearlyFull {
		all = append(all, warning.DefinitionsNearlyFull.With(n/mib, entry.MaxDefined/mib))
	}
	return all
}

// cloneWarning describes a host whose identity is used at several addresses.
func cloneWarning(cluster *clusterview.View, n *fleet.Node, clones []string) fleet.Warning {
	addresses := strings.Join(clones, " and ")
	if cluster.Quorum.Trust.VotesAfterRecovery(n.ID) {
		return warning.RestoredVoterCloned.With(n.Name, n.ID, addresses)
	}
	return warning.OtherCloned.With(n.Name, n.ID, addresses)
}

// hostWarnings returns the warnings that hosts reported in heartbeats. It skips the codes in own,
// which has this voter's warnings.
func hostWarnings(cluster *clusterview.View, nodes []*fleet.Node, own []fleet.Warning, silences warning.Silences) []fleet.Warning {
	var all []fleet.Warning
	for _, n := range nodes {
		if clones := cluster.Seen[n.ID].Clones; clones != nil {
			all = append(all, cloneWarning(cluster, n, clones))
		}
	}
	all = append(all, unstableWarnings(cluster, nodes)...)

	// Clones are reported above, and unusable Raft stores by memberWarnings.
	alreadyReported := map[string]bool{fleet.WarnCloned: true, fleet.WarnQuorumStore: true}
	for _, w := range own {
		alreadyReported[w.Code] = true
	}

	// Hosts with the same code share one warning. A host with a silence of its own gets a separate
	// one, so that the silence hides only that host.
	hosts := map[string][]string{} // names by code
	for _, n := range nodes {
		for _, code := range cluster.Seen[n.ID].Warnings {
			if alreadyReported[code] {
				continue
			}
			silencesHost := func(s fleet.Silence) bool { return s.Code == code && s.Subject == n.Name }
			if slices.ContainsFunc(silences, silencesHost) {
				all = append(all, warning.OnHosts(code, n.Name))
			} else {
				hosts[code] = append(hosts[code], n.Name)
			}
		}
	}
	for _, code := range slices.Sorted(maps.Keys(hosts)) {
		all = append(all, warning.OnHosts(code, hosts[code]...))
	}
	return all
}
