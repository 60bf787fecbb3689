package api

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"fleet/node/api/scope"
	"fleet/node/cluster/control"
	"fleet/node/feature/events"
	"fleet/node/fleet"
	"fleet/node/spec/warning"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// Warnings returns the warnings that GetStatus gives an administrator, from a snapshot of this voter's state.
func (s *Server) Warnings(ctx context.Context, store *state.Store) (fleet.WarningList, error) {
	c := &call{Server: s, scope: scope.Unlimited(store)}
	view, err := c.fetchClusterView(ctx)
	if err != nil {
		return fleet.WarningList{}, err
	}
	return c.warningList(ctx, view, store.Nodes())
}

// StandingWarnings returns the warnings about standing work. Unlike Warnings, it contacts no other voter.
func (s *Server) StandingWarnings(ctx context.Context, store *state.Store) (all []fleet.Warning) {
	c := &call{Server: s, scope: scope.Unlimited(store)}
	standing, err := c.standingWarnings(ctx)
	if err != nil {
		all = append(all, warning.WarningsUnknown.With(err))
	}
	for _, w := range standing {
		all = append(all, w.Warning)
	}
	return all
}

func (c *call) silences() warning.Silences {
	active, _ := c.scope.Store.Silences(c.cfg.Now().UnixNano())
	return active
}

// warningList returns the warnings that the caller may read.
func (c *call) warningList(ctx context.Context, view *clusterView, nodes []*fleet.Node) (list fleet.WarningList, _ error) {
	var own []fleet.Warning
	if c.cfg.Warnings != nil && c.scope.All {
		own = c.cfg.Warnings()
	}
	silences := c.silences()
	all := slices.Concat(own, view.quorumWarnings(c.scope), view.hostWarnings(nodes, own, silences))
	standing, err := c.standingWarnings(ctx)
	for _, w := range standing {
		all = append(all, w.Warning)
	}

	list.Warnings, list.Silenced = silences.Split(all)
	list.Silences = silences
	if !c.scope.All {
		// A silence can name a hidden host, so list only those that hide one of the caller's warnings.
		unused := func(s fleet.Silence) bool { return !slices.ContainsFunc(list.Silenced, s.Hides) }
		list.Silences = slices.DeleteFunc(silences, unused)
	}
	list.FleetWide = true
	return list, err
}

// maxStandingWarnings limits the warnings of one code that are listed and not silenced.
const maxStandingWarnings = 20

// standingWarnings returns the warnings about the standing work that the caller may read.
func (c *call) standingWarnings(ctx context.Context) (all []events.Warning, _ error) {
	in, err := c.surveyInput(ctx)
	if err != nil {
		return nil, err
	}
	survey, err := c.surveys.Get(ctx, c.scope.Store, in)
	if err != nil {
		return nil, err
	}

	silences := c.silences()
	counts := map[string]int{} // warnings that are not silenced, by code
	for _, work := range survey.Work {
		for _, w := range survey.Warnings(work, c.scope.Sees) {
			if !c.scope.SeesWork(work, in.Time) {
				break
			}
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

// unstable warns about hosts whose agent restarts repeatedly.
func (s *clusterView) unstable(nodes []*fleet.Node) []fleet.Warning {
	var hosts []string
	for _, n := range nodes {
		if starts := s.seen[n.ID].Starts; starts >= fleet.UnstableStarts {
			hosts = append(hosts, fmt.Sprintf("%s (%d times)", n.Name, starts))
		}
	}
	if len(hosts) == 0 {
		return nil
	}
	return []fleet.Warning{warning.Unstable.With(fleet.FewOf(hosts))}
}

// quorumWarnings returns the problems that the voters' answers and the state show.
func (s *clusterView) quorumWarnings(sc *scope.Scope) []fleet.Warning {
	var all []fleet.Warning
	store := sc.Store
	hidden := func(server control.ServerView) bool { return !sc.Sees(server.ID) }
	servers := slices.DeleteFunc(slices.Clone(s.quorum.Servers), hidden)

	for _, server := range servers {
		if server.Reachable {
			left := server.Expires.Sub(s.now)
			if !server.Expires.IsZero() && left < control.CertificateWarning {
				all = append(all, control.CertificateExpiryWarning(nameOf(store, server.ID), left))
			}
			continue
		}
		name := store.NodeName(server.ID)
		if slices.Contains(s.seen[server.ID].Warnings, fleet.WarnQuorumStore) {
			all = append(all, warning.OtherStoreRefused.With(name))
			continue
		}
		all = append(all, warning.VoterUnreachable.With(name))
	}

	newest := uint32(0)
	for _, server := range s.quorum.Servers {
		newest = max(newest, server.Level)
	}
	for _, server := range servers {
		if server.Level == 0 || server.Level == newest {
			continue
		}
		name := store.NodeName(server.ID)
		all = append(all, warning.QuorumHostBehind.With(name, server.Level, newest))
	}
	if !sc.All {
		return all
	}

	voters, reachable := s.voters()
	majority := voters/2 + 1
	if reachable < voters && reachable == majority {
		all = append(all, warning.NoSpareVoter.With(reachable, voters))
	}

	const nearlyFull = entry.MaxDefined / 10 * 9
	if n := store.DefinedBytes(); n >= nearlyFull {
		all = append(all, warning.DefinitionsNearlyFull.With(n>>20, entry.MaxDefined>>20))
	}
	return all
}

// hostWarnings returns the warnings that hosts reported in heartbeats. It skips codes that are
// already in the list own. A host with a silence of its own is listed apart from the others.
func (s *clusterView) hostWarnings(nodes []*fleet.Node, own []fleet.Warning, silences warning.Silences) []fleet.Warning {
	var all []fleet.Warning
	for _, n := range nodes {
		if clones := s.seen[n.ID].Clones; clones != nil {
			all = append(all, warning.OtherCloned.With(n.Name, n.ID, strings.Join(clones, " and ")))
		}
	}
	all = append(all, s.unstable(nodes)...)

	known := map[string]bool{fleet.WarnCloned: true, fleet.WarnQuorumStore: true} // codes that are already reported
	for _, w := range own {
		known[w.Code] = true
	}

	hosts := map[string][]string{}
	for _, n := range nodes {
		for _, code := range s.seen[n.ID].Warnings {
			if known[code] {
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
