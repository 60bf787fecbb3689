package copying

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

func (h *Host) outbound() bool { return h.node.Reach != "" && h.node.Reach != fleet.ReachDirect }

// Ranks of hosts, in their order on a site's route.
const (
	rankFinished = iota
	rankOrdinary
	rankLate
	rankOutbound
)

// rank orders the hosts of a site. Voters come late, so that they rarely have to pass data on.
func (h *Host) rank() int {
	switch {
	case h.outbound():
		return rankOutbound
	case h.Status != "":
		return rankFinished
	case h.node.Role == fleet.RoleNameVoter, h.suspect:
		return rankLate
	}
	return rankOrdinary
}

// groupBySite returns the pending hosts of each site by rank, after one finished host if there is one.
func groupBySite(all []*Host) map[string][]*Host {
	// Finished hosts sort first, so a site's holder is known before its pending hosts are added.
	ranked := slices.SortedStableFunc(slices.Values(all), func(a, b *Host) int { return a.rank() - b.rank() })

	bySite := map[string][]*Host{}
	holders := map[string]*Host{}
	count := 0
	for _, h := range ranked {
		site := h.node.Labels[siteLabel]
		switch {
		case h.Status == "" && count < maxHosts:
			if bySite[site] == nil && holders[site] != nil {
				bySite[site] = []*Host{holders[site]}
				count++
			}
			bySite[site] = append(bySite[site], h)
			count++
		case h.rank() == rankFinished && h.Status != Failed && !h.suspect:
			holders[site] = cmp.Or(holders[site], h)
		}
	}
	return bySite
}

// compareSites puts the largest site first. The client sends the data to that site, where it is
// most likely located itself. Sites with only outbound-only hosts come last.
func compareSites(a, b []*Host) int {
	switch {
	case a[0].outbound() && !b[0].outbound():
		return 1
	case !a[0].outbound() && b[0].outbound():
		return -1
	case len(a) != len(b):
		return len(b) - len(a)
	}
	return cmp.Compare(a[0].node.Labels[siteLabel], b[0].node.Labels[siteLabel])
}

// plan returns the route of the next attempt. Besides the pending hosts, the route includes
// one finished host from each of their sites as a local source, so that the data need not be
// sent to that site again.
func plan(all []*Host, fanout func(hosts int) int) (route filecopy.Route, hosts, attached []*Host) {
	sites := slices.SortedFunc(maps.Values(groupBySite(all)), compareSites)
	if sites[0][0].outbound() { // only outbound-only hosts remain, and only the client can serve them
		outbound := slices.Concat(sites...)
		sites = [][]*Host{outbound[:min(len(outbound), maxAttached)]}
	}

	attached = attach(sites)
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

// attach chooses up to maxAttached hosts for the client to connect to, taking two from each
// site in round-robin order. A site's first two hosts always include a pending one, so an
// attempt makes progress even if the hosts cannot reach each other.
func attach(sites [][]*Host) (attached []*Host) {
	for i := 0; i < maxAttached; i += 2 {
		for _, members := range sites {
			if i < len(members) {
				end := min(i+2, len(members))
				attached = append(attached, members[i:end]...)
			}
		}
	}
	return attached[:min(len(attached), maxAttached)]
}
