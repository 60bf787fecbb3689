package transport

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net"
	"os"
	"sync"
	"syscall"
	"time"

	"fleet/node/fleet"
)

// A UDP probe lets a joining host check whether packets of a given size get through, and
// whether unsolicited packets reach it. These differ behind a stateful firewall, which admits
// only replies.
//
// Probes are unauthenticated, because the sender is not enrolled yet. To prevent
// amplification, a reply is no larger than its request, goes only to the request's source, and
// is limited to probesPerSecond in total.
//
// The format is "FLP", version 1, kind, a 16-byte nonce, and zero padding to the size under
// test. The first byte differs from that of any gossip packet.
const (
	probeHead       = 3 + 1 + 1 + probeNonce
	probeNonce      = 16
	probeVersion    = 1
	probesPerSecond = 50

	// Offsets of the fields that follow the magic bytes.
	probeVersionAt = 3
	probeKindAt    = 4
	probeNonceAt   = 5

	probeAsk      = 1 // reply from the probed port
	probeAskFresh = 2 // reply from a new port that the sender has not contacted
	probeAnswer   = 3

	// MaxProbe is the largest probe: the UDP payload of one Ethernet frame over IPv4.
	MaxProbe = 1472
)

var probeMagic = []byte("FLP")

// ProbeUDP sends a probe of size bytes and returns the round-trip time. If fresh is set, the
// host replies from a different port. It tries up to three times and returns an error of kind
// Unavailable if there is no reply. Other packets that arrive on conn meanwhile are dropped.
func ProbeUDP(ctx context.Context, conn net.PacketConn, to net.Addr, size int, fresh bool) (time.Duration, error) {
	if size < probeHead || size > MaxProbe {
		return 0, fleet.Errorf(fleet.Invalid, "probe size must be %d to %d bytes, not %d", probeHead, MaxProbe, size)
	}

	stop := context.AfterFunc(ctx, func() { _ = conn.SetReadDeadline(time.Unix(1, 0)) }) // interrupts the read below
	defer stop()

	const tries, timeout = 3, 700 * time.Millisecond
	buf := make([]byte, maxDatagram)
	var probes []sentProbe
	for range tries {
		// Each try has its own nonce, because on a slow link the answer is to an earlier one.
		ask := newProbeRequest(size, fresh)
		sent := time.Now()
		probes = append(probes, sentProbe{ask, sent})

		if _, err := conn.WriteTo(ask, to); err != nil {
			return 0, fmt.Errorf("send a probe of %d bytes to %s: %w", size, to, err)
		}
		if err := conn.SetReadDeadline(sent.Add(timeout)); err != nil {
			return 0, fmt.Errorf("wait for the answer to a probe: %w", err)
		}

		for ctx.Err() == nil {
			n, _, err := conn.ReadFrom(buf)
			if errors.Is(err, os.ErrDeadlineExceeded) {
				break
			}
			if err != nil {
				// An ICMP port unreachable message surfaces as a read error.
				return 0, fleet.Errorf(fleet.Unavailable, "%s did not answer a UDP probe: %w", to, err)
			}
			for _, probe := range probes {
				if answersProbe(buf[:n], probe.request) {
					return time.Since(probe.at), nil
				}
			}
		}
	}

	if err := ctx.Err(); err != nil {
		return 0, context.Cause(ctx)
	}
	return 0, fleet.Errorf(fleet.Unavailable, "no answer from %s to %d packets of %d bytes", to, tries, size)
}

type sentProbe struct {
	request []byte
	at      time.Time
}

// newProbeRequest returns a probe of size bytes with a random nonce.
func newProbeRequest(size int, fresh bool) []byte {
	ask := make([]byte, size)
	copy(ask, probeMagic)
	ask[probeVersionAt] = probeVersion
	ask[probeKindAt] = probeAsk
	if fresh {
		ask[probeKindAt] = probeAskFresh
	}
	_, _ = rand.Read(ask[probeNonceAt:probeHead]) // never returns an error
	return ask
}

// answersProbe reports whether a datagram is the reply to ask.
func answersProbe(b, ask []byte) bool {
	if len(b) != len(ask) || !bytes.HasPrefix(b, probeMagic) {
		return false
	}
	sameNonce := bytes.Equal(b[probeNonceAt:probeHead], ask[probeNonceAt:probeHead])
	return b[probeKindAt] == probeAnswer && sameNonce
}

// maxDatagram is larger than any valid datagram.
const maxDatagram = 9217

// isProbe reports whether a datagram is a probe request.
func isProbe(b []byte) bool {
	if len(b) < probeHead || len(b) > MaxProbe {
		return false
	}
	if !bytes.HasPrefix(b, probeMagic) || b[probeVersionAt] != probeVersion {
		return false
	}
	return b[probeKindAt] == probeAsk || b[probeKindAt] == probeAskFresh
}

// probedPacket wraps the UDP socket, answering probes and hiding them from the reader.
type probedPacket struct {
	net.PacketConn
	fresh  func() (net.PacketConn, error) // opens a socket on another port
	budget budget
}

// wsaMessageSize is WSAEMSGSIZE: Windows fails a read that other systems truncate.
const wsaMessageSize = syscall.Errno(10040)

// ReadFrom returns the next packet that is not a probe.
func (p *probedPacket) ReadFrom(b []byte) (int, net.Addr, error) {
	for {
		n, from, err := p.PacketConn.ReadFrom(b)
		if errors.Is(err, wsaMessageSize) {
			continue // drop oversized packets: the caller backs off on errors, so any sender could stall it
		}
		if err != nil || !isProbe(b[:n]) {
			return n, from, err
		}
		p.answer(bytes.Clone(b[:n]), from)
	}
}

func (p *probedPacket) answer(probe []byte, from net.Addr) {
	if !p.budget.take(time.Now()) {
		return
	}

	conn := p.PacketConn
	if probe[probeKindAt] == probeAskFresh {
		fresh, err := p.fresh()
		if err != nil {
			return // the sender will report a timeout
		}
		defer fresh.Close() //nolint:errcheck // the reply has been sent
		conn = fresh
	}
	probe[probeKindAt] = probeAnswer
	_, _ = conn.WriteTo(probe, from) // a send error is equivalent to packet loss
}

// listenOnNewUDPPort opens a UDP socket on the same IP address as beside, with a new port.
func listenOnNewUDPPort(beside net.Addr) (net.PacketConn, error) {
	host, _, err := net.SplitHostPort(beside.String())
	if err != nil {
		return nil, err
	}
	return net.ListenPacket("udp", net.JoinHostPort(host, "0"))
}

// budget limits replies to probesPerSecond.
type budget struct {
	mu     sync.Mutex // guards the rest
	second int64
	taken  int
}

func (b *budget) take(now time.Time) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	if s := now.Unix(); s != b.second {
		b.second, b.taken = s, 0
	}
	b.taken++
	return b.taken <= probesPerSecond
}

// Reaches returns nil if a TCP connection to addr succeeds. It sends no data. An enrolled host
// uses it to check, on request, that a joining host is reachable.
func (t *Transport) Reaches(ctx context.Context, addr string) error {
	conn, err := t.cfg.Dial(ctx, "tcp", addr)
	if err != nil {
		return err
	}
	_ = conn.Close() // only the connect matters
	return nil
}
