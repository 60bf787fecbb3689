package presence

// Voters exchange their tables. Most hosts differ only in their ID and the time of their last
// heartbeat, so the other fields are sent, checked and stored once for each group of such hosts.

import (
	"maps"
	"strings"
	"time"

	"fleet/node/fleet"
	"fleet/node/peer/rpc"
)

// Export returns the table for another voter. connected lists the hosts that keep a connection
// to this voter, which may send their heartbeats only to others.
func (t *Table) Export(now time.Time, connected []fleet.NodeID, reach func(fleet.NodeID) Reach) *rpc.PresenceResponse {
	type likeness struct {
		version, warnings, clones string
		program                   fleet.Digest
		keys, starts              uint32
		reach                     Reach
		associations              bool
	}

	resp := &rpc.PresenceResponse{}
	groups := map[likeness]int{} // index into resp.Groups
	add := func(id fleet.NodeID, s *Seen, lastSeen int64) {
		like := likeness{
			version:      s.Version,
			warnings:     strings.Join(s.Warnings, "\n"),
			clones:       strings.Join(s.Clones, "\n"),
			program:      s.Program,
			keys:         s.Keys,
			starts:       uint32(s.Starts),
			reach:        reach(id),
			associations: s.Associations,
		}
		i, ok := groups[like]
		if !ok {
			i = len(resp.Groups)
			groups[like] = i
			resp.Groups = append(resp.Groups, rpc.PresenceGroup{Row: rpc.PresenceRow{
				Version:      s.Version,
				Warnings:     s.Warnings,
				Clones:       s.Clones,
				Program:      s.Program,
				Keys:         s.Keys,
				Starts:       like.starts,
				Reverse:      like.reach.Reverse,
				Dial:         uint8(like.reach.Dial),
				Associations: s.Associations,
			}})
		}

		g := &resp.Groups[i]
		g.IDs = append(g.IDs, string(id))
		g.LastSeen = append(g.LastSeen, lastSeen)
	}

	t.mu.Lock()
	defer t.mu.Unlock()
	for id, s := range t.rows {
		if h := t.instances[id]; h != nil {
			h.forgetStarts(now)
			s.Starts = len(h.starts)
			s.Clones = h.clones(now, t.window)
		}
		add(id, &s, s.LastSeen.UnixNano())
	}
	for _, id := range connected {
		if _, heard := t.rows[id]; !heard {
			add(id, &Seen{}, 0)
		}
	}
	return resp
}

// Merger combines the tables of several voters. The newest heartbeat of a host wins, but every
// voter's Reach is kept. The zero value is ready to use.
type Merger struct {
	hosts map[fleet.NodeID]merged
}

type merged struct {
	newest   *rpc.PresenceRow
	lastSeen int64
	clones   *[]string // a voter may get heartbeats from only one of the clones
	starts   uint32
	reach    *map[fleet.NodeID]Reach // shared by all hosts that the voters reach in the same ways
}

// Add adds a voter's table.
func (m *Merger) Add(voter fleet.NodeID, table *rpc.PresenceResponse) {
	groups := table.Grouped()
	if m.hosts == nil {
		size := 0
		for i := range groups {
			size += len(groups[i].IDs)
		}
		m.hosts = make(map[fleet.NodeID]merged, size)
	}

	reaches := reachExtender{voter: voter, copies: map[reachExtension]*map[fleet.NodeID]Reach{}}
	for i := range groups {
		row := &groups[i].Row
		for j, id := range groups[i].IDs {
			h := m.hosts[fleet.NodeID(id)]
			if seen := groups[i].LastSeen[j]; seen > h.lastSeen {
				h.newest, h.lastSeen = row, seen
			}
			if h.clones == nil && row.Clones != nil {
				h.clones = &row.Clones
			}

			h.reach = reaches.extend(h.reach, Reach{Reverse: row.Reverse, Dial: Dial(row.Dial)})
			h.starts = max(h.starts, row.Starts)
			m.hosts[fleet.NodeID(id)] = h
		}
	}
}

// A reachExtender adds one voter to the Reach maps of hosts. Hosts share those maps, so a map is
// never changed. It is copied once for each way in which the voter reaches its hosts.
type reachExtender struct {
	voter  fleet.NodeID
	copies map[reachExtension]*map[fleet.NodeID]Reach
}

type reachExtension struct {
	from  *map[fleet.NodeID]Reach // a pointer, because maps cannot be compared
	added Reach
}

// extend returns a shared map with the entries of from, which may be nil, and one for the voter.
func (e *reachExtender) extend(from *map[fleet.NodeID]Reach, added Reach) *map[fleet.NodeID]Reach {
	key := reachExtension{from: from, added: added}
	if shared := e.copies[key]; shared != nil {
		return shared
	}

	extended := map[fleet.NodeID]Reach{e.voter: added}
	if from != nil {
		maps.Copy(extended, *from)
	}
	e.copies[key] = &extended
	return &extended
}

// Result returns the state of each host. Hosts share slices and maps, which must not be changed.
func (m *Merger) Result() map[fleet.NodeID]Seen {
	all := make(map[fleet.NodeID]Seen, len(m.hosts))
	for id, h := range m.hosts {
		var s Seen
		if r := h.newest; r != nil {
			s = Seen{
				LastSeen:     time.Unix(0, h.lastSeen),
				Version:      r.Version,
				Program:      r.Program,
				Warnings:     r.Warnings,
				Keys:         r.Keys,
				Associations: r.Associations,
			}
		}
		s.Reach = *h.reach
		s.Starts = int(h.starts)
		if h.clones != nil {
			s.Clones = *h.clones
		}
		all[id] = s
	}
	return all
}
