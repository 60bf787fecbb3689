package copying

// This file plans the route of a copy. Hosts pass the data on to each other, so that the client
// need not upload it to each of them. A route is a list of sites, and a site is a list of hosts. A
// host downloads only from hosts that precede it, so the best senders come first.
//
// The client connects to only a few hosts, which are called attached. It sends them the data if
// no peer can.

import (
	"cmp"
	"maps"
	"slices"

	"fleet/node/fleet"
	"fleet/node/protocol/filecopy"
)

// siteLabel groups the hosts that have fast links between them.
const siteLabel = "site"

// maxHosts is how many hosts fit in one request, together with their route.
const maxHosts = 3500

// outbound reports whether the host makes only outbound connections, so that no peer can download from it.
func (h *Host) outbound() bool { return h.node.Reach != "" && h.node.Reach != fleet.ReachDirect }

// finished reports whether the host has succeeded or failed for good. Until then, it is pending.
func (h *Host) finished() bool { return h.Status != "" }

// canSeed reports whether the host has the files from an earlier attempt, and can serve them.
func (h *Host) canSeed() bool { return h.rank() == rankFinished && h.Status != Failed && !h.suspect }

// Ranks of hosts, in their order on a site's route.
const (
	rankFinished = iota
	rankOrdinary
	rankLate
	rankOutbound
)

// rank orders the hosts of a site. Voters, and hosts that are suspected of sending corrupt data,
// come late, so that they rarely have to pass data on.
func (h *Host) rank() int {
	switch {
	case h.outbound():
		return rankOutbound
	case h.finished():
		return rankFinished
	case h.node.Role == fleet.RoleNameVoter, h.suspect:
		return rankLate
	}
	return rankOrdinary
}

// groupBySite returns the pending hosts of each site, by rank. If a site has a host that can seed
// them, that one comes first. Hosts beyond maxHosts are left for a later attempt.
func groupBySite(all []*Host) map[string][]*Host {
	// Finished hosts sort first, so a site's seed is known before its pending hosts are added.
	ranked := slices.SortedStableFunc(slices.Values(all), func(a, b *Host) int { return a.rank() - b.rank() })

	bySite := map[string][]*Host{}
	seeds := map[string]*Host{}
	count := 0
	for _, h := range ranked {
		site := h.node.Labels[siteLabel]
		if h.canSeed() && seeds[site] == nil {
			seeds[site] = h
		}
		if h.finished() || count >= maxHosts {
			continue
		}

		if bySite[site] == nil && seeds[site] != nil {
			bySite[site] = []*Host{seeds[site]}
			count++
		}
		bySite[site] = append(bySite[site], h)
		count++
	}
	return bySite
}

// allOutbound reports whether a site has only outbound-only hosts. Those rank last, so the first
// host decides.
func allOutbound(site []*Host) bool { return site[0].outbound() }

// compareSites puts the largest site first. The client sends the data to that site, where it is
// most likely located itself. Sites with only outbound-only hosts come last.
func compareSites(a, b []*Host) int {
	switch {
	case allOutbound(a) && !allOutbound(b):
		return 1
	case !allOutbound(a) && allOutbound(b):
		return -1
	case len(a) != len(b):
		return len(b) - len(a)
	}
	return cmp.Compare(a[0].node.Labels[siteLabel], b[0].node.Labels[siteLabel])
}

// plan returns the route of the next attempt. Besides the pending hosts, the route includes
// one finished host from each of their sites as a local source, so that the data need not be
// sent to that site again. At least one host must be pending.
func plan(all []*Host, fanout func(hosts int) int) (route filecopy.Route, hosts, attached []*Host) {
	sites := slices.SortedFunc(maps.Values(groupBySite(all)), compareSites)

	// If even the best site has no host that peers can dial, the client must serve every host itself.
	if allOutbound(sites[0]) {
		outbound := slices.Concat(sites...)
		sites = [][]*Host{outbound[:min(len(outbound), maxAttached)]}
	}

	attached = chooseAttachedHosts(sites)
	for _, members := range sites {
		site := filecopy.Site{Fanout: fanout(len(members))}
		for _, h := range members {
			stop := filecopy.Stop{ID: h.InstanceId, Outbound: h.outbound(), Attached: slices.Contains(attached, h)}
			site.Stops = append(site.Stops, stop)
		}
		route = append(route, site)
	}
	return route, slices.Concat(sites...), attached
}

// chooseAttachedHosts chooses up to maxAttached hosts for the client to connect to, taking two from each
// site in round-robin order. A site's first two hosts always include a pending one, so an
// attempt makes progress even if the hosts cannot reach each other.
func chooseAttachedHosts(sites [][]*Host) (attached []*Host) {
	const perRound = 2
	for start := 0; start < maxAttached; start += perRound {
		for _, members := range sites {
			if start < len(members) {
				end := min(start+perRound, len(members))
				attached = append(attached, members[start:end]...)
			}
		}
	}
	return attached[:min(len(attached), maxAttached)]
}
