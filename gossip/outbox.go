package gossip

import (
	"math"
	"slices"
	"sync"

	"github.com/hashicorp/memberlist"

	"fleet/node/fleet"
)

const (
	crcHeaderSize = 5 // message type and checksum

	// A compound packet carries several messages, which are called its parts.
	compoundHeaderSize = 2 // message type and number of parts
	partLengthSize     = 2 // what a compound packet adds for each message

	// packetRoom is the space for messages in a compound packet, including their lengths.
	packetRoom = PacketSize - sealOverhead - compoundHeaderSize

	// batchSize is the size of the packets that memberlist passes to the outbox. It must not fit
	// more than 255 messages, the limit of a compound. The shortest broadcast takes 48 bytes.
	batchSize = 12_000

	// bulkSize is the threshold for detecting a state exchange. If the alive messages in one batch
	// take more bytes than this (about 60 messages), they cannot have come from gossip, which
	// delivers only about 24 between two batches even when it is saturated.
	bulkSize = batchSize - PacketSize
)

// outbox retransmits broadcasts in place of memberlist.
//
// A broadcast is a message that declares one member alive, suspect or dead. Each host repeats it to
// several random members of the ring (the gossip group). Two hosts can also swap their whole member
// lists, which is called a state exchange.
//
// memberlist broadcasts an alive message for every member that is new to it, even if a state
// exchange just brought thousands that the ring already knows, and its queue cannot be edited. It
// is therefore set to send each broadcast only once, in oversized packets called batches. The outbox
// intercepts those, and moves the broadcasts to its own queue.
//
// A batch full of alive messages makes the outbox discard all alive messages about other members.
// Either the ring knows them already, or many hosts are starting or reconnecting and the rejoin
// loop spreads them faster than gossip could. Suspicions and this host's own messages are kept.
type outbox struct {
	self fleet.NodeID
	left chan struct{} // signaled after the last transmission of this host's leave message

	mu          sync.Mutex // guards the fields below
	queue       *memberlist.TransmitLimitedQueue
	incarnation uint64 // of this host's newest message; a host raises it to refute a suspicion
	lastWasBulk bool   // whether the previous batch exceeded bulkSize
}

func newOutbox(self fleet.NodeID, members func() int) *outbox {
	return &outbox{
		self: self,
		left: make(chan struct{}, 1),
		queue: &memberlist.TransmitLimitedQueue{
			NumNodes:       func() int { return sizeForRetransmits(members()) },
			RetransmitMult: memberlist.DefaultLANConfig().RetransmitMult,
		},
	}
}

// sizeForRetransmits returns the ring size from which the queue derives how often it sends each
// broadcast.
//
// memberlist's formula gives a ring of up to nine members four transmissions, each to a random
// member. About one broadcast in 200 then misses a member. If that broadcast refutes a suspicion,
// the member reports a healthy host as dead. Small rings can afford more packets, so they use the
// twelve transmissions of a ring of 100.
func sizeForRetransmits(members int) int {
	const (
		reachedInOneRound = 4 // this host, and the three members that each round of gossip goes to
		minSize           = 100
	)
	if members <= reachedInOneRound {
		return members
	}
	return max(members, minSize)
}

// queueAndRepack queues the broadcasts in a packet from memberlist. It returns the packet to send
// instead, with the other messages and as many broadcasts as fit, or nil if there are none.
// The first byte of a packet, and of each of its parts, is the message type.
func (o *outbox) queueAndRepack(b []byte, to fleet.NodeID) ([]byte, error) {
	if b[0] == msgCRC {
		b = b[crcHeaderSize:] // encryption makes the checksum redundant
	}
	parts := [][]byte{b}
	if b[0] == msgCompound {
		var err error
		if parts, err = splitCompound(b); err != nil {
			return nil, err
		}
	}

	pingWithSuspicion := len(parts) == 2 && parts[0][0] == msgPing && parts[1][0] == msgSuspect
	if pingWithSuspicion && subject(parts[1]) == to {
		return b, nil // a probe that notifies its target of a suspicion, not a broadcast
	}

	o.mu.Lock()
	defer o.mu.Unlock()
	send := o.queueBroadcastsLocked(parts)

	room := packetRoom
	for _, message := range send {
		room -= partLengthSize + len(message)
	}
	send = append(send, o.queue.GetBroadcasts(partLengthSize, room)...)

	switch len(send) {
	case 0:
		return nil, nil
	case 1:
		return send[0], nil
	}
	return joinCompound(send), nil
}

// queueBroadcastsLocked queues the broadcasts among the messages of one batch. It returns the other
// messages, such as probes, which are meant only for the packet's recipient.
func (o *outbox) queueBroadcastsLocked(parts [][]byte) (direct [][]byte) {
	announced := 0 // bytes of alive messages
	for _, part := range parts {
		switch part[0] {
		case msgAlive:
			announced += partLengthSize + len(part)
			o.addLocked(part)
		case msgSuspect, msgDead:
			o.addLocked(part)
		case msgUser:
		// Drop the empty message with which GetBroadcasts made memberlist send this packet.
		default:
			direct = append(direct, part)
		}
	}

	// The batch after a full one counts too, because it has the rest of the state exchange.
	isBulk := announced > bulkSize
	if isBulk || o.lastWasBulk {
		o.discardLocked()
	}
	o.lastWasBulk = isBulk
	return direct
}

// addLocked queues a message, which replaces any other about the same member.
func (o *outbox) addLocked(message []byte) {
	fields, _, _ := packetShapes[message[0]].read(message[1:]) // cannot fail: memberlist encoded it
	b := &broadcast{node: string(fields.node), message: slices.Clone(message)}
	if b.node == string(o.self) {
		if fields.incarnation < o.incarnation {
			return // memberlist queues refutations separately, so a batch can have an older message last
		}
		o.incarnation = fields.incarnation
		if message[0] == msgDead { // a host leaves by declaring itself dead
			b.done = o.left
		}
	}
	o.queue.QueueBroadcast(b)
}

// discardLocked removes the alive messages about other members. The remaining messages start
// their transmissions again, since the ring has grown.
func (o *outbox) discardLocked() {
	old := o.queue
	o.queue = &memberlist.TransmitLimitedQueue{NumNodes: old.NumNodes, RetransmitMult: old.RetransmitMult}
	const noOverhead, noSizeLimit = 0, math.MaxInt
	for _, message := range old.GetBroadcasts(noOverhead, noSizeLimit) {
		if message[0] != msgAlive || subject(message) == o.self {
			o.addLocked(message)
		}
	}
}

// subject returns the member that a broadcast is about.
func subject(message []byte) fleet.NodeID {
	fields, _, _ := packetShapes[message[0]].read(message[1:]) // cannot fail: memberlist encoded it
	return fleet.NodeID(fields.node)
}

// broadcast implements memberlist.NamedBroadcast.
type broadcast struct {
	node    string
	message []byte
	done    chan struct{} // may be nil
}

func (b *broadcast) Name() string                          { return b.node }
func (b *broadcast) Message() []byte                       { return b.message }
func (b *broadcast) Invalidates(memberlist.Broadcast) bool { return false } // the queue compares names instead

func (b *broadcast) Finished() {
	select {
	case b.done <- struct{}{}:
	default:
	}
}

// delegate implements memberlist.Delegate.
type delegate struct {
	*members
	*outbox
}

// GetBroadcasts returns an empty user message while broadcasts are queued, because memberlist
// only gossips if it has something to send. The message never leaves this host.
func (o *outbox) GetBroadcasts(int, int) [][]byte {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.queue.NumQueued() == 0 {
		return nil
	}
	return [][]byte{nil}
}
