package rpc

import "fleet/node/fleet"

// PresenceResponse is a voter's heartbeat table. A voter of release 0.6.0 sends Rows instead of
// Groups until it has applied the fleet's feature level, as it does after a start.
type PresenceResponse struct {
	Rows   []PresenceRow   `msgpack:"r,omitempty"`
	Groups []PresenceGroup `msgpack:"g,omitempty"`
}

// PresenceRow is a voter's latest state for one host.
type PresenceRow struct {
	ID       fleet.NodeID `msgpack:"i"`
	LastSeen int64        `msgpack:"t"` // by the voter's clock; 0 if there was no heartbeat yet
	Version  string       `msgpack:"v,omitempty"`
	Warnings []string     `msgpack:"w,omitempty"`
	Clones   []string     `msgpack:"c,omitempty"` // addresses of the hosts that share this identity
	Reverse  bool         `msgpack:"o,omitempty"` // the host keeps a connection open to the voter
	Dial     uint8        `msgpack:"d,omitempty"` // presence.Dial
	Program  fleet.Digest `msgpack:"p"`           // digest of the host's binary; zero if unknown
	Keys     uint32       `msgpack:"k,omitempty"` // version of the gossip keys that the host holds
	Starts   uint32       `msgpack:"s,omitempty"` // how often it was started in the last ten minutes

	Associations bool `msgpack:"as,omitempty"` // the host's release supports associations
}

// PresenceGroup is the rows that differ from Row only in ID and LastSeen.
type PresenceGroup struct {
	Row      PresenceRow `msgpack:"r"`
	IDs      []string    `msgpack:"i"` // not fleet.NodeID, because plain strings are faster to encode
	LastSeen []int64     `msgpack:"t"`
}

// Grouped returns all rows as groups.
func (r *PresenceResponse) Grouped() []PresenceGroup {
	groups := r.Groups[:len(r.Groups):len(r.Groups)]
	for _, row := range r.Rows {
		groups = append(groups, PresenceGroup{row, []string{string(row.ID)}, []int64{row.LastSeen}})
	}
	return groups
}

// Validate checks every row.
func (r *PresenceResponse) Validate() error {
	for _, g := range r.Grouped() {
		if len(g.IDs) != len(g.LastSeen) {
			return fleet.Errorf(fleet.Invalid, "a group of %d hosts has %d heartbeat times", len(g.IDs), len(g.LastSeen))
		}
		for _, id := range g.IDs {
			if err := checkNode(fleet.NodeID(id)); err != nil {
				return err
			}
		}
		if err := checkHostText(g.Row.Version, g.Row.Warnings); err != nil {
			return err
		}
		if err := checkClones(g.Row.Clones); err != nil {
			return err
		}
	}
	return nil
}
