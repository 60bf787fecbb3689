package gossip

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/memberlist"

	"fleet/node/fleet"
	"fleet/node/lib/sleep"
)

const (
	packetBacklog = 512 // packets queued for memberlist; more are dropped
	maxInbound    = 32  // concurrent inbound streams; more are closed
	maxOutbound   = 8   // concurrent outbound streams; further dials wait until their deadline

	// readPause is the delay after a read or accept error, so that persistent errors do not spin the CPU.
	readPause = 20 * time.Millisecond
)

// port is memberlist's transport. It encrypts and decrypts packets, frames streams, and
// filters incoming messages before memberlist reads them.
type port struct {
	cfg       Config
	keys      atomic.Pointer[keyring]
	filter    messageFilter
	outbox    *outbox
	counts    *counters
	memberAt  func(netip.AddrPort) (fleet.NodeID, bool) // looks up a member by address
	offenders offenders

	packets chan *memberlist.Packet
	inbound chan net.Conn
	slots   chan struct{} // semaphore that enforces maxOutbound

	ctx     context.Context // canceled by stop
	cancel  context.CancelFunc
	readers sync.WaitGroup
	join    atomic.Pointer[joinTarget] // nil except during a join; see seeddial.go

	mu           sync.Mutex // guards the fields below
	streams      map[*stream]struct{}
	inboundCount int // number of open inbound streams
}

func newPort(cfg Config, keys *keyring, counts *counters, members *members) *port {
	p := &port{
		cfg:      cfg,
		counts:   counts,
		memberAt: members.byAddr,
		outbox:   newOutbox(cfg.Self, members.count),
		filter:   messageFilter{self: cfg.Self, refuse: func() { counts.claimsRefused.Add(1) }},
		packets:  make(chan *memberlist.Packet, packetBacklog),
		inbound:  make(chan net.Conn),
		slots:    make(chan struct{}, maxOutbound),
		streams:  make(map[*stream]struct{}),
	}
	p.keys.Store(keys)
	p.ctx, p.cancel = context.WithCancel(context.Background())
	return p
}

func (p *port) start() {
	p.readers.Go(p.readPackets)
	p.readers.Go(p.acceptStreams)
}

// stop stops the readers and closes all streams. The packet socket stays open.
func (p *port) stop() {
	p.cancel()
	_ = p.cfg.Packet.SetReadDeadline(time.Unix(1, 0)) // unblocks readPackets; fails only if the socket is closed
	_ = p.cfg.Listener.Close()                        // unblocks acceptStreams

	// Close the streams outside the lock, because onClose takes it.
	p.mu.Lock()
	open := slices.Collect(maps.Keys(p.streams))
	p.mu.Unlock()
	for _, s := range open {
		_ = s.Close() // shutting down
	}

	p.readers.Wait()
	_ = p.cfg.Packet.SetReadDeadline(time.Time{}) // clear the deadline so that the socket can be reused
}

func (p *port) readPackets() {
	buf := make([]byte, maxPacketSize+1) // the extra byte reveals a packet that is too large
	var sources budget
	for {
		n, from, err := p.cfg.Packet.ReadFrom(buf)
		if p.ctx.Err() != nil || errors.Is(err, net.ErrClosed) {
			return
		}
		if err != nil {
			p.cfg.Logger.Debug("read packet", "err", err)
			p.pause()
			continue
		}

		plain := p.acceptPacket(&sources, from, buf[:n])
		if plain == nil {
			continue
		}

		select {
		case p.packets <- &memberlist.Packet{Buf: plain, From: from, Timestamp: time.Now()}:
		default:
			p.counts.packetsDropped.Add(1)
		}
	}
}

// acceptPacket rate-limits, decrypts and filters a packet. It returns the messages for memberlist,
// or nil if none remain. A member that exceeds the limit or sends invalid messages is recorded in
// p.offenders, from which the agent warns about forged gossip.
func (p *port) acceptPacket(sources *budget, from net.Addr, packet []byte) []byte {
	source := sourceOf(from)
	sender, isMember := p.memberAt(source)

	// Apply the rate limit first, so that excess packets are not decrypted.
	if !sources.take(source, isMember, time.Now()) {
		p.counts.packetsOver.Add(1)
		if isMember {
			p.offenders.note(sender, time.Now())
		}
		return nil
	}

	plain, err := p.keys.Load().open(packet)
	if err != nil {
		p.counts.packetsRefused.Add(1)
		return nil
	}
	p.counts.packetsOpened.Add(1)

	valid, refused := p.filterPacket(plain)
	if refused && isMember {
		p.offenders.note(sender, time.Now())
	}
	return valid
}

// filterPacket returns the valid messages of a decrypted packet, or nil if there are none. It also
// reports whether the filter rejected the packet or any message in it.
func (p *port) filterPacket(plain []byte) (valid []byte, refused bool) {
	// The filter reports each message that it drops only through its callback. p.filter is shared
	// with the streams, so this packet gets a filter of its own.
	filter := messageFilter{self: p.filter.self, refuse: func() {
		p.filter.refuse()
		refused = true
	}}

	valid, err := filter.sanitizePacket(plain)
	if err != nil {
		p.filter.refuse()
		return nil, true
	}
	return valid, refused
}

func (p *port) acceptStreams() {
	for {
		conn, err := p.cfg.Listener.Accept()
		if p.ctx.Err() != nil || errors.Is(err, net.ErrClosed) {
			if err == nil {
				_ = conn.Close() // accepted after stop
			}
			return
		}
		if err != nil {
			p.cfg.Logger.Debug("accept stream", "err", err)
			p.pause()
			continue
		}

		s := p.track(conn, inboundStream)
		if s == nil {
			p.counts.streamsRefused.Add(1)
			_ = conn.Close() // over the limit
			continue
		}
		select {
		case p.inbound <- s:
		case <-p.ctx.Done():
			_ = s.Close() // memberlist is no longer receiving
		}
	}
}

func (p *port) pause() {
	sleep.For(p.ctx, readPause)
}

// Values for the inbound parameter of track.
const (
	inboundStream  = true
	outboundStream = false
)

// track wraps and registers a connection. It returns nil if the stream limit is reached or the
// port has stopped.
//
// An inbound stream is counted here. For an outbound one, the caller must already hold one of
// p.slots, which the stream releases when it is closed.
func (p *port) track(conn net.Conn, inbound bool) *stream {
	s := &stream{
		Conn:   conn,
		label:  label(p.cfg.Fleet, p.cfg.Cell),
		limit:  bytesPerMember * p.cfg.MaxMembers,
		filter: p.filterStream,
	}
	s.onClose = func() { p.untrack(s, inbound) }

	p.mu.Lock()
	defer p.mu.Unlock()
	if p.ctx.Err() != nil || (inbound && p.inboundCount >= maxInbound) {
		return nil
	}
	if inbound {
		p.inboundCount++
	}
	p.streams[s] = struct{}{}
	return s
}

// untrack forgets a closed stream, so that it no longer counts toward the limit for its direction.
func (p *port) untrack(s *stream, inbound bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.streams, s)
	if inbound {
		p.inboundCount--
	} else {
		<-p.slots
	}
}

// filterStream filters a message that arrived on a stream, and counts it if it is rejected.
func (p *port) filterStream(message []byte) ([]byte, error) {
	message, err := p.filter.sanitizeStream(message)
	if err != nil {
		p.counts.streamsRefused.Add(1)
	}
	return message, err
}

// FinalAdvertiseAddr returns the address in this host's node record.
func (p *port) FinalAdvertiseAddr(string, int) (net.IP, int, error) {
	return p.cfg.Advertise.Addr().AsSlice(), int(p.cfg.Advertise.Port()), nil
}

// WriteTo encrypts and sends a packet.
func (p *port) WriteTo(b []byte, addr string) (time.Time, error) {
	to, err := netip.ParseAddrPort(addr)
	if err != nil {
		return time.Time{}, fmt.Errorf("send packet: %w", err)
	}
	_, err = p.cfg.Packet.WriteTo(p.keys.Load().seal(b), net.UDPAddrFromAddrPort(to))
	return time.Now(), err
}

// WriteToAddress passes a packet through the outbox and sends it. It drops packets for blocked
// nodes, because a removed node may still have the gossip key.
func (p *port) WriteToAddress(b []byte, addr memberlist.Address) (time.Time, error) {
	b, err := p.outbox.queueAndRepack(b, fleet.NodeID(addr.Name))
	if err != nil {
		return time.Now(), err
	}
	if b == nil || p.blocked(fleet.NodeID(addr.Name)) {
		return time.Now(), nil // a blocked node looks like ordinary packet loss to memberlist
	}
	return p.WriteTo(b, addr.Addr)
}

func (p *port) blocked(node fleet.NodeID) bool { return p.cfg.Blocked != nil && p.cfg.Blocked(node) }

// PacketCh returns the channel of decrypted, filtered packets.
func (p *port) PacketCh() <-chan *memberlist.Packet { return p.packets }

// StreamCh returns the channel of inbound streams.
func (p *port) StreamCh() <-chan net.Conn { return p.inbound }

// DialTimeout always fails, because a node ID is required to authenticate the peer.
func (p *port) DialTimeout(addr string, _ time.Duration) (net.Conn, error) {
	return nil, fmt.Errorf("dial %s: missing node ID", addr)
}

// dial opens a stream to a node and holds an outbound slot until the stream is closed.
func (p *port) dial(ctx context.Context, to Seed) (net.Conn, error) {
	if to.Node == "" {
		return nil, fmt.Errorf("dial %s: missing node ID", to.Address)
	}
	select {
	case p.slots <- struct{}{}:
	case <-ctx.Done():
		return nil, fmt.Errorf("dial %s: too many streams are open: %w", to.Node, ctx.Err())
	}

	conn, err := p.cfg.Dial(ctx, to.Node, to.Address)
	if err != nil {
		<-p.slots
		return nil, err
	}
	s := p.track(conn, outboundStream)
	if s == nil {
		<-p.slots
		_ = conn.Close() // the port has stopped
		return nil, net.ErrClosed
	}
	return s, nil
}

// Shutdown is called by memberlist before it stops its own goroutines.
func (p *port) Shutdown() error {
	p.stop()
	return nil
}
