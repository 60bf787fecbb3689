package filecopy

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"fleet/node/fleet"
)

// Route defines which hosts pass the data of a copy on to which. The sites form a binary tree, and
// so do the hosts of each site, unless a chain is faster. A tree is stored like a heap: position 0
// sends to 1 and 2, position 1 sends to 3 and 4, and so on. A host requests data only from hosts
// that precede it, which rules out cycles.
type Route []Site

// Site is a group of hosts with fast links between them. Those that can be dialed come first.
type Site struct {
	Fanout int // chainFanout or treeFanout
	Stops  []Stop
}

// Stop is a host on a route.
type Stop struct {
	ID       fleet.NodeID
	Outbound bool // the host cannot be dialed, so it serves no peers
	Attached bool // the client connects to this host to get progress, and to send the data if no peer can
}

// The number of receivers of each sender.
const (
	chainFanout = 1
	treeFanout  = 2
)

const (
	// maxChain is the maximum number of hosts in a chain. It bounds the time that the manifest and
	// the first chunk take to reach the last host.
	maxChain = 64

	// fallbacks limits the senders that a host tries: up to this many of its ancestors, then up to
	// this many hosts from the start of the route.
	fallbacks = 8
)

// Fanout returns 1 (a chain) or 2 (a binary tree), whichever is faster for a site with this
// many hosts. In a chain each host uploads the data once instead of twice, but there are more
// hops.
func (m *Manifest) Fanout(hosts int) int {
	// Each hop must receive the manifest and one chunk before it can pass data on. A chain pays off
	// if that delay, in bytes, is small compared with the whole copy.
	delayPerHop := m.ChunkSize + int64(len(m.encoded))
	if hosts <= maxChain && int64(hosts)*delayPerHop < m.Size/2 {
		return chainFanout
	}
	return treeFanout
}

// encode returns a text for each site: the fanout, and each ID without "mi-". A "-" marks an
// outbound-only host, and a "*" an attached one, as in "2 ID* ID ID-*".
func (r Route) encode() (sites []string) {
	for _, site := range r {
		words := []string{strconv.Itoa(site.Fanout)}
		for _, s := range site.Stops {
			word := strings.TrimPrefix(string(s.ID), "mi-")
			if s.Outbound {
				word += "-"
			}
			if s.Attached {
				word += "*"
			}
			words = append(words, word)
		}
		sites = append(sites, strings.Join(words, " "))
	}
	return sites
}

func parseRoute(sites []string) (r Route, err error) {
	for _, text := range sites {
		words := strings.Fields(text)
		valid := len(words) >= 2 && (words[0] == "1" || words[0] == "2")
		if !valid {
			return nil, fmt.Errorf("invalid route %.40q", text)
		}

		site := Site{Fanout: int(words[0][0] - '0')}
		for _, word := range words[1:] {
			var s Stop
			word, s.Attached = strings.CutSuffix(word, "*")
			word, s.Outbound = strings.CutSuffix(word, "-")
			s.ID, err = fleet.ParseNodeID("mi-" + word)
			if err != nil {
				return nil, fmt.Errorf("invalid route: %w", err)
			}
			site.Stops = append(site.Stops, s)
		}
		r = append(r, site)
	}
	return r, nil
}

// find returns the position of a host.
func (r Route) find(id fleet.NodeID) (site, stop int, ok bool) {
	for site := range r {
		if stop := slices.IndexFunc(r[site].Stops, func(s Stop) bool { return s.ID == id }); stop >= 0 {
			return site, stop, true
		}
	}
	return 0, 0, false
}

// servers returns the hosts of a site that can be dialed.
func (s *Site) servers() []Stop {
	if i := slices.IndexFunc(s.Stops, func(s Stop) bool { return s.Outbound }); i >= 0 {
		return s.Stops[:i]
	}
	return s.Stops
}

// Sources returns the peers that a host requests data from, in order: first in its own site,
// then in others.
func (r Route) Sources(site, stop int) (sources []fleet.NodeID) {
	servers := r[site].servers()
	for _, i := range upstream(stop, len(servers), r[site].Fanout) {
		sources = append(sources, servers[i].ID)
	}

	// Only the sites before the first one without servers can send to other sites.
	sendingSites := 0
	for sendingSites < len(r) && len(r[sendingSites].servers()) > 0 {
		sendingSites++
	}
	for _, i := range upstream(site, sendingSites, treeFanout) {
		remote := r[i].servers()
		fallback := remote[0]
		sources = append(sources, preferredServer(remote, site, stop).ID, fallback.ID)
	}
	return slices.Compact(sources)
}

// preferredServer picks one of another site's servers for the host at site and stop. It counts from
// the end, because the last servers have no receivers within their own site. To spread the load,
// sibling sites and neighboring hosts start at different servers.
func preferredServer(servers []Stop, site, stop int) Stop {
	sibling := (site + 1) % treeFanout // 0 for a left child in the tree of sites, and 1 for a right one
	fromEnd := (sibling + stop) % len(servers)
	return servers[len(servers)-1-fromEnd]
}

// upstream returns the positions that a receiver fetches from, in a tree in which only the
// positions below senders can send. Its ancestors come first, followed by positions 0, 1 and so on.
// That fixed order makes hosts whose ancestors have all failed choose the same replacement.
//
// For example, position 5 of a binary tree tries its ancestors 2 and 0, and then 1, 3 and 4.
func upstream(receiver, senders, fanout int) (sources []int) {
	at := receiver
	if receiver >= senders && senders > 0 {
		// Positions that cannot send are spread over those that can, starting with the last. With
		// three senders, positions 3, 4, 5 and 6 get the parents 2, 1, 0 and 2.
		fromEnd := (receiver - senders) % senders
		at = senders - 1 - fromEnd
		sources = append(sources, at)
	}

	for at > 0 && at < senders && len(sources) < fallbacks {
		at = (at - 1) / fanout // the parent, as in a heap
		sources = append(sources, at)
	}

	for replacement := range min(receiver, senders, fallbacks) {
		if !slices.Contains(sources, replacement) {
			sources = append(sources, replacement)
		}
	}
	return sources
}
