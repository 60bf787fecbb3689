package gossip

// memberlist believes every message that it receives, and any host with the gossip key can forge
// one. So each incoming message passes through this filter first. It drops messages that are
// malformed or could do lasting harm, and weakens "X is dead" to "X is suspect", which X can refute.
//
// A message is a type byte followed by a msgpack map. A shape (shape.go) lists the keys that the
// map may have, and parses it. Messages arrive in two ways:
//
//   - A UDP packet has one message, or several in a compound message.
//   - A stream has a probe, an error, or a push/pull: the exchange of two hosts' member lists.
//     A push/pull is a header, one map for each member, and then opaque "user state".

import (
	"encoding/binary"
	"errors"
	"fmt"
	"net"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/wire"
)

// memberlist's messages, from its net.go. The numbers are its wire format.
const (
	msgPing         = 0
	msgIndirectPing = 1
	msgAck          = 2
	msgSuspect      = 3
	msgAlive        = 4
	msgDead         = 5
	msgPushPull     = 6
	msgCompound     = 7
	msgUser         = 8
	msgNack         = 11
	msgCRC          = 12
	msgError        = 13
)

// States in a push/pull, from its state.go.
const (
	stateAlive = 0
	stateDead  = 2
	stateLeft  = 3
)

// protocolVersion is the only memberlist protocol version that is supported.
const protocolVersion = 5

// minMessageSize is the type byte and at least one byte of content.
const minMessageSize = 2

// Limits on incoming messages.
//
// Each member has a counter, its incarnation, and a claim about the member overrides all claims
// with a lower one. A member that is reported suspect or dead at incarnation 7 refutes that by
// announcing itself alive at 8. Incarnations are not authenticated, so an attacker could report it
// dead at the highest possible value, which it could never refute.
//
// Accusations therefore have a lower limit than alive messages, which leaves room to refute them.
// Between maxAccused and maxAlive, a member can be reported alive but not suspect or dead; each
// host then relies on its own probes.
const (
	maxAccused     = 1 << 31       // highest incarnation of a suspect or dead message about another host
	maxAlive       = 1<<31 + 1<<30 // highest incarnation of an alive message
	maxAccusedSelf = maxAlive - 1  // like maxAccused, but about this host, whose refutation adds one
	maxNodes       = 1 << 20       // highest member count that a push/pull header may declare
	maxText        = 256           // maximum length of a peer's error message
	nameSize       = 20            // length of a node ID
)

var (
	errMalformed = errors.New("gossip message: malformed")
	errUnknown   = errors.New("gossip message: unsupported type")
)

// messageFilter validates and rewrites incoming messages before memberlist sees them.
type messageFilter struct {
	self   fleet.NodeID
	refuse func() // called for each claim that is dropped
}

// sanitizePacket filters a decrypted packet and returns the messages to pass to memberlist, or nil if
// none remain. It may modify b.
func (f *messageFilter) sanitizePacket(b []byte) ([]byte, error) {
	if len(b) > crcHeaderSize && b[0] == msgCRC {
		b = b[crcHeaderSize:] // the packet is already authenticated, so skip the checksum
	}
	if len(b) < minMessageSize {
		return nil, errMalformed
	}
	if b[0] != msgCompound {
		return f.sanitizeMessage(b)
	}

	parts, err := splitCompound(b)
	if err != nil {
		return nil, err
	}
	kept := parts[:0]
	for _, part := range parts {
		message, err := f.sanitizeMessage(part)
		if err != nil {
			f.refuse()
			continue
		}
		kept = append(kept, message)
	}
	if len(kept) == 0 {
		return nil, nil
	}
	return joinCompound(kept), nil
}

// splitCompound splits a compound message: type (1 byte), count (1 byte), lengths (2 bytes
// each), then the messages.
func splitCompound(b []byte) ([][]byte, error) {
	n, lengths := int(b[1]), b[2:]
	if len(lengths) < 2*n {
		return nil, errMalformed
	}

	rest := lengths[2*n:]
	parts := make([][]byte, 0, n)
	for i := range n {
		size := int(binary.BigEndian.Uint16(lengths[2*i:]))
		if size > len(rest) {
			return nil, errMalformed
		}
		parts = append(parts, rest[:size:size])
		rest = rest[size:]
	}
	if len(rest) != 0 {
		return nil, errMalformed
	}
	return parts, nil
}

func joinCompound(parts [][]byte) []byte {
	out := []byte{msgCompound, byte(len(parts))}
	for _, p := range parts {
		out = binary.BigEndian.AppendUint16(out, uint16(len(p)))
	}
	for _, p := range parts {
		out = append(out, p...)
	}
	return out
}

// sanitizeMessage validates one non-compound message of a packet. It rewrites a dead message in place.
func (f *messageFilter) sanitizeMessage(b []byte) ([]byte, error) {
	if len(b) < minMessageSize {
		return nil, errMalformed
	}
	s, known := packetShapes[b[0]]
	if !known {
		return nil, errUnknown
	}
	c, rest, err := s.read(b[1:])
	if err != nil {
		return nil, err
	}
	if len(rest) != 0 {
		return nil, errMalformed
	}

	switch b[0] {
	case msgSuspect, msgDead:
		if c.incarnation > f.maxSuspectIncarnation(c.node) {
			return nil, fmt.Errorf("gossip message: %s reported suspect or dead with out-of-range incarnation %d", c.node, c.incarnation)
		}
		b[0] = msgSuspect // downgrade dead to suspect (same fields), so that the member can refute it
	case msgAlive:
		if err := c.checkAlive(); err != nil {
			return nil, err
		}
	}
	return b, nil
}

func (f *messageFilter) maxSuspectIncarnation(node []byte) uint64 {
	if string(node) == string(f.self) {
		return maxAccusedSelf
	}
	return maxAccused
}

// sanitizeStream filters a stream message and returns the bytes to pass to memberlist.
func (f *messageFilter) sanitizeStream(b []byte) ([]byte, error) {
	if len(b) < minMessageSize {
		return nil, errMalformed
	}
	if b[0] == msgPushPull {
		return f.sanitizePushPull(b[1:])
	}

	s, known := streamShapes[b[0]]
	if !known {
		return nil, errUnknown
	}
	_, rest, err := s.read(b[1:])
	if err != nil {
		return nil, err
	}
	if len(rest) != 0 {
		return nil, errMalformed
	}
	return b, nil
}

// pushPullHeader begins a state exchange.
type pushPullHeader struct {
	Nodes        int
	UserStateLen int
	Join         bool
}

// sanitizePushPull filters a state exchange, keeping only valid members. It drops the trailing user
// state, which a later release may send but this one cannot interpret.
func (f *messageFilter) sanitizePushPull(b []byte) ([]byte, error) {
	head, rest, err := headerShape.read(b)
	if err != nil {
		return nil, err
	}
	if head.nodes > maxNodes {
		return nil, fmt.Errorf("gossip message: header declares too many members (%d)", head.nodes)
	}

	kept := make([]byte, 0, len(rest))
	n := 0
	for range head.nodes {
		member, after, err := stateShape.read(rest)
		if err != nil {
			return nil, err
		}
		entry := rest[:len(rest)-len(after)]
		rest = after

		// member points into entry, so a rewrite of its state also changes the bytes that are kept.
		if err := f.sanitizeMember(&member); err != nil {
			f.refuse()
			continue
		}
		kept = append(kept, entry...)
		n++
	}
	if uint64(len(rest)) != head.userState {
		return nil, errMalformed
	}

	// Write a new header, because members and user state may have been dropped.
	header, err := wire.Marshal(pushPullHeader{Nodes: n, Join: head.join})
	if err != nil {
		return nil, err
	}
	out := append([]byte{msgPushPull}, header...)
	return append(out, kept...), nil
}

// sanitizeMember validates one member of a push/pull. memberlist treats a remote "dead" as "suspect"
// but trusts a remote "left", so "left" is rewritten to "dead" in the message itself.
func (f *messageFilter) sanitizeMember(c *claims) error {
	switch {
	case c.state > stateLeft:
		return errMalformed
	case c.state == stateAlive:
		return c.checkAlive()
	case c.incarnation > f.maxSuspectIncarnation(c.node):
		return errUnknown
	case !c.compatibleVersions():
		return errUnknown
	}

	if c.state == stateLeft {
		if len(c.stateAt) != 1 {
			return errMalformed
		}
		c.stateAt[0] = stateDead
	}
	return nil
}

// claims holds the message fields that the filter inspects.
type claims struct {
	// About one member.
	node        []byte
	addr        []byte
	meta        []byte // its signed node record
	vsn         []byte // its protocol versions; see compatibleVersions
	incarnation uint64
	state       uint64
	stateAt     []byte // the bytes of the message that encode state, for rewriting in place

	// From a pushPullHeader.
	nodes     uint64 // the number of members that follow
	userState uint64 // the number of bytes after them
	join      bool
}

// checkAlive rejects alive messages that memberlist would mishandle. The node record is verified
// later, when memberlist calls the alive delegate.
func (c *claims) checkAlive() error {
	switch {
	case c.incarnation > maxAlive:
		return fmt.Errorf("gossip message: %s reported alive with out-of-range incarnation %d", c.node, c.incarnation)
	case len(c.node) != nameSize, len(c.meta) > identity.MaxNodeRecord:
		return errMalformed
	case len(c.addr) != net.IPv4len && len(c.addr) != net.IPv6len:
		return errMalformed
	case !c.compatibleVersions():
		return errUnknown
	}
	return nil
}

// compatibleVersions reports whether the member's protocol versions are those of this release or of a
// compatible later one. memberlist rejects a whole state exchange, even a join, if a single
// member has incompatible versions.
func (c *claims) compatibleVersions() bool {
	// vsn has three bytes for memberlist's protocol, and three for that of its delegate, this package.
	if len(c.vsn) != 6 {
		return false
	}
	const delegateVersion = 1
	return speaksVersion(c.vsn[:3], protocolVersion) && speaksVersion(c.vsn[3:], delegateVersion)
}

// speaksVersion reports whether a member uses the version want, and understands all up to that one.
func speaksVersion(versions []byte, want byte) bool {
	lowest, highest, current := versions[0], versions[1], versions[2]
	return lowest == 1 && highest >= want && current == want
}
