package rpc

// Each host sends periodic heartbeats to a voter. The request reports the host's status and the
// versions of the data that it caches. The response brings that data up to date: the host list (the
// "view"), the gossip keys, and trust.json, which lists the voters and is signed by the root key.

import "fleet/node/fleet"

// HeartbeatRequest is the status that a host sends periodically to a quorum member.
type HeartbeatRequest struct {
	Nonce        [16]byte `msgpack:"n"` // echoed in the response, to prove that its time is fresh
	Version      string   `msgpack:"v"`
	TrustVersion uint32   `msgpack:"t"` // version of the caller's trust.json
	ViewIndex    uint64   `msgpack:"i"` // index of the caller's cached host list; 0 requests the full list
	Boot         string   `msgpack:"b"` // changes when the agent is started
	Warnings     []string `msgpack:"w,omitempty"`
	TrustEpoch   uint32   `msgpack:"e"`           // epoch of the caller's trust.json
	Quorum       bool     `msgpack:"q,omitempty"` // the caller considers itself a Raft member, and asks for Outside in the response

	// Program is the SHA-256 of the running binary; zero if unknown, as with older releases.
	Program fleet.Digest `msgpack:"p"`
	Keys    uint32       `msgpack:"k,omitempty"` // version of the gossip keys held; 0 asks for them

	// Inventory is the SHA-256 of the host's latest signed inventory report
	// (node/feature/inventory); nil if there is none.
	Inventory *fleet.Digest `msgpack:"y,omitempty"`

	// Assignments is the digest of this host's list of associations; nil in releases without them.
	Assignments *fleet.Digest `msgpack:"as,omitempty"`

	Unpacks bool `msgpack:"z,omitempty"` // without it, a voter of release 0.6.0 sends no HeartbeatResponse.PackedView

	Level uint32 `msgpack:"f,omitempty"` // the highest feature level that the caller supports; 0 before release 0.4.0

	Capabilities fleet.CapabilitySet `msgpack:"ca,omitempty"`

	Rebooted bool `msgpack:"rb,omitempty"` // the agent started after a reboot that a command requested

	// Regular is set if the responder is one of the caller's usual voters, and may excuse it from heartbeats.
	Regular bool `msgpack:"rg,omitempty"`
}

// Validate checks the limits of the text.
func (r *HeartbeatRequest) Validate() error {
	if err := checkText("boot", r.Boot, maxShortText); err != nil {
		return err
	}
	return checkHostText(r.Version, r.Warnings)
}

// HeartbeatResponse is a quorum member's response to a heartbeat.
type HeartbeatResponse struct {
	Nonce      [16]byte     `msgpack:"n"`
	Time       int64        `msgpack:"t"`           // fleet time according to the responder
	Trust      []byte       `msgpack:"s,omitempty"` // trust.json, when newer
	View       []ViewRow    `msgpack:"v,omitempty"` // what changed since ViewIndex
	ViewIndex  uint64       `msgpack:"i"`           // index of the host list after these rows are applied
	Leader     fleet.NodeID `msgpack:"l,omitempty"`
	NodeRecord []byte       `msgpack:"r,omitempty"` // a newer node record for the caller
	Clones     []string     `msgpack:"c,omitempty"` // addresses of the hosts that share the caller's identity

	// Dial is a presence.Dial that reports whether the leader can dial the caller; 0 if unknown.
	Dial uint8 `msgpack:"d,omitempty"`

	Version string `msgpack:"p,omitempty"` // version of the responder's binary

	// Outside is set, for a request with Quorum, if the responder is the leader and the caller is
	// not in the committed Raft configuration.
	Outside bool `msgpack:"o,omitempty"`

	Keys *GossipKeys `msgpack:"k,omitempty"` // set if the caller's gossip keys differ

	Starts uint32 `msgpack:"a,omitempty"` // how often the caller was started in the last ten minutes

	Ahead int64 `msgpack:"h,omitempty"` // how far Time is ahead of the quorum host's clock, in nanoseconds

	// Assignments is the digest of the list that the caller should have, if it sent its own.
	Assignments *fleet.Digest `msgpack:"as,omitempty"`

	// PackedView replaces a long View, and may repeat rows that the caller has: see PackView.
	PackedView []byte `msgpack:"z,omitempty"`

	// NextRoot is set while this voter has confirmed the replacement of the root key.
	NextRoot *fleet.RootKeyConfirmation `msgpack:"nr,omitempty"`

	// Level is the fleet's feature level.
	Level uint32 `msgpack:"fl,omitempty"`

	// Quiet is how many seconds the caller may add to the interval between its pings. With Excused,
	// it may omit unchanged heartbeats for as long. See package quiet.
	Quiet   uint32 `msgpack:"qs,omitempty"`
	Excused bool   `msgpack:"qe,omitempty"`
}

// GossipKeys are the gossip encryption keys. The first encrypts, and all decrypt.
type GossipKeys struct {
	Version uint32   `msgpack:"v"`
	Keys    [][]byte `msgpack:"k"`
}

const (
	maxGossipKeys  = 2 // the old and the new key, during a rotation
	gossipKeyBytes = 32
)

func (k *GossipKeys) validate() error {
	if k == nil {
		return nil
	}
	if k.Version == 0 || len(k.Keys) < 1 || len(k.Keys) > maxGossipKeys {
		return fleet.Errorf(fleet.Invalid, "invalid gossip key set: %d keys, version %d", len(k.Keys), k.Version)
	}
	for _, key := range k.Keys {
		if len(key) != gossipKeyBytes {
			return fleet.Errorf(fleet.Invalid, "gossip key has %d bytes, expected 32", len(key))
		}
	}
	return nil
}

// Validate checks the rows.
func (r *HeartbeatResponse) Validate() error {
	if err := checkHostText(r.Version, nil); err != nil {
		return err
	}
	for i := range r.View {
		if err := r.View[i].validate(); err != nil {
			return err
		}
	}
	if err := r.Keys.validate(); err != nil {
		return err
	}
	if err := checkClones(r.Clones); err != nil {
		return err
	}
	return checkOptionalNode(r.Leader)
}

const (
	maxClones            = 8 // clone addresses reported for one node
	maxCloneAddressBytes = 64
)

func checkClones(sources []string) error {
	if len(sources) > maxClones {
		return fleet.Errorf(fleet.Invalid, "%d clone addresses exceed the limit of %d", len(sources), maxClones)
	}
	for _, s := range sources {
		if err := checkText("address", s, maxCloneAddressBytes); err != nil {
			return err
		}
	}
	return nil
}

// ViewRow is the part of a node's record that is shared with all hosts.
type ViewRow struct {
	ID      fleet.NodeID      `msgpack:"i"`
	Name    string            `msgpack:"n,omitempty"`
	Labels  map[string]string `msgpack:"l,omitempty"`
	Address string            `msgpack:"a,omitempty"`
	Removed bool              `msgpack:"x,omitempty"` // no longer in the fleet; only ID is set
}

const maxViewAddressBytes = 300

func (r *ViewRow) validate() error {
	if err := checkNode(r.ID); err != nil {
		return err
	}
	if r.Removed {
		return nil
	}

	if err := fleet.CheckNodeName(r.Name); err != nil {
		return err
	}
	for k, v := range r.Labels {
		if err := fleet.CheckLabel(k, v); err != nil {
			return err
		}
	}
	return checkText("address", r.Address, maxViewAddressBytes)
}

// ListedRequest asks whether the caller is in another host's gossip member list. It includes
// the version of the caller's trust.json.
type ListedRequest struct {
	Epoch   uint32 `msgpack:"e"`
	Version uint32 `msgpack:"v"`
}

// ListedResponse reports whether the responder lists the caller as a live gossip member.
type ListedResponse struct {
	Listed bool `msgpack:"l"`

	// Trust is the responder's trust.json, if it is newer. Any host can pass it on, because the
	// root key signed it. This lets a host discover new voters after all those that it knew are
	// gone.
	Trust []byte `msgpack:"t,omitempty"`
}

// Validate checks the sizes.
func (r *ListedResponse) Validate() error {
	return checkSizes(size{"trust", len(r.Trust), maxTrustBytes})
}
