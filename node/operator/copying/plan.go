package copying

import (
	"cmp"
	"maps"
	"slices"

	"fleet/node/feature/transfer"
	"fleet/node/fleet"
)

// siteLabel groups the hosts that have fast links between them.
const siteLabel = "site"

// maxHosts is how many hosts fit in one request, together with their route.
const maxHosts = 3500

func (h *Host) outbound() bool { return h.node.Reach != "" && h.node.Reach != fleet.ReachDirect }

// rank orders the hosts of a site. Voters come late, so that they rarely have to pass data on.
func (h *Host) rank() int {
	switch {
	case h.outbound():
		return 3
	case h.Status != "":
		return 0
	case h.node.Role == fleet.RoleNameVoter, h.suspect:
		return 2
	}
	return 1
}

// plan returns the route of the next attempt. Besides the pending hosts, the route includes
// one finished host from each of their sites as a local source, so that the data need not be
// sent to that site again.
func plan(all []*Host, fanout func(hosts int) int) (route transfer.Route, hosts, attached []*Host) {
	bySite, holders, count := map[string][]*Host{}, map[string]*Host{}, 0
	for _, h := range slices.SortedStableFunc(slices.Values(all), func(a, b *Host) int { return a.rank() - b.rank() }) {
		site := h.node.Labels[siteLabel]
		switch {
		case h.Status == "" && count < maxHosts:
			if bySite[site] == nil && holders[site] != nil {
				bySite[site], count = []*Host{holders[site]}, count+1
			}
			bySite[site], count = append(bySite[site], h), count+1
		case h.rank() == 0 && h.Status != Failed && !h.suspect:
			holders[site] = cmp.Or(holders[site], h)
		}
	}
	// Sort the largest site first. The client sends the data to that site, where it is most likely
	// located itself.
	sites := slices.SortedFunc(maps.Values(bySite), func(a, b []*Host) int {
		return cmp.Or(a[0].rank()/3-b[0].rank()/3, len(b)-len(a), cmp.Compare(a[0].node.Labels[siteLabel], b[0].node.Labels[siteLabel]))
	})
	if sites[0][0].outbound() { // only outbound-only hosts remain, and only the client can serve them
		outbound := slices.Concat(sites...)
		sites = [][]*Host{outbound[:min(len(outbound), maxAttached)]}
	}
	attached = attach(sites)
	for _, members := range sites {
		site := transfer.Site{Fanout: fanout(len(members))}
		for _, h := range members {
			site.Stops = append(site.Stops, transfer.Stop{ID: h.InstanceId, Outbound: h.outbound(), Attached: slices.Contains(attached, h)})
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
			attached = append(attached, members[min(i, len(members)):min(i+2, len(members))]...)
		}
	}
	return attached[:min(len(attached), maxAttached)]
}
