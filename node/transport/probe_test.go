package transport

import (
	"bytes"
	"context"
	"net"
	"os"
	"testing"
	"testing/synctest"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
)

// loopback opens a UDP socket until the test ends.
func loopback(t testing.TB) net.PacketConn {
	t.Helper()
	p, err := net.ListenPacket("udp", "127.0.0.1:0")
	testcheck.NoError(t, err)
	t.Cleanup(func() { _ = p.Close() })
	return p
}

// probed returns a socket that answers probes, and a channel of its other packets.
func probed(t testing.TB) (net.PacketConn, <-chan []byte) {
	t.Helper()
	inner := loopback(t)
	p := &probedPacket{PacketConn: inner, fresh: func() (net.PacketConn, error) { return listenOnNewUDPPort(inner.LocalAddr()) }}
	rest := make(chan []byte, 16)
	go func() {
		buf := make([]byte, maxDatagram)
		for {
			n, _, err := p.ReadFrom(buf)
			if err != nil {
				return
			}
			rest <- bytes.Clone(buf[:n])
		}
	}()
	return p, rest
}

func TestProbeUDP(t *testing.T) {
	server, _ := probed(t)
	conn := loopback(t)
	for _, size := range []int{probeHead, 64, 1400, MaxProbe} {
		for _, fresh := range []bool{false, true} {
			if _, err := ProbeUDP(t.Context(), conn, server.LocalAddr(), size, fresh); err != nil {
				t.Errorf("%d bytes, fresh %t: %v", size, fresh, err)
			}
		}
	}
	for _, size := range []int{probeHead - 1, MaxProbe + 1} {
		if _, err := ProbeUDP(t.Context(), conn, server.LocalAddr(), size, false); fleet.KindOf(err) != fleet.Invalid {
			t.Errorf("%d bytes: %v, want Invalid", size, err)
		}
	}
	silent := loopback(t)
	if _, err := ProbeUDP(t.Context(), conn, silent.LocalAddr(), 64, false); fleet.KindOf(err) != fleet.Unavailable {
		t.Errorf("a host that does not answer: %v, want Unavailable", err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := ProbeUDP(ctx, conn, silent.LocalAddr(), 64, false); err == nil {
		t.Error("a cancelled probe has no error")
	}
}

// The reply must come from another port, or a stateful firewall would appear to allow
// unsolicited packets.
func TestFreshProbeComesFromAnotherPort(t *testing.T) {
	server, _ := probed(t)
	conn := loopback(t)
	ask := make([]byte, 64)
	copy(ask, probeMagic)
	ask[3], ask[4] = probeVersion, probeAskFresh
	if _, err := conn.WriteTo(ask, server.LocalAddr()); err != nil {
		t.Fatal(err)
	}
	_ = conn.SetReadDeadline(time.Now().Add(10 * time.Second))
	n, from, err := conn.ReadFrom(make([]byte, maxDatagram))
	testcheck.NoError(t, err)
	if n != len(ask) || from.String() == server.LocalAddr().String() {
		t.Errorf("%d bytes from %s, want %d from another port than %s", n, from, len(ask), server.LocalAddr())
	}
}

// Replies are no larger than requests and are rate-limited. Replies are never answered, and
// other packets pass through unchanged.
func TestProbesCannotAmplify(t *testing.T) {
	var b budget
	now := time.Unix(1000, 0)
	for i := range probesPerSecond {
		if !b.take(now) {
			t.Fatalf("answer %d of a second was refused", i+1)
		}
	}
	if b.take(now) {
		t.Errorf("more than %d answers in a second", probesPerSecond)
	}
	if !b.take(now.Add(time.Second)) {
		t.Error("no answer in the next second")
	}

	ask := func(change func([]byte) []byte) []byte {
		p := make([]byte, 64)
		copy(p, probeMagic)
		p[3], p[4] = probeVersion, probeAsk
		return change(p)
	}
	server, rest := probed(t)
	conn := loopback(t)
	for name, packet := range map[string][]byte{
		"an answer":       ask(func(p []byte) []byte { p[4] = probeAnswer; return p }),
		"another version": ask(func(p []byte) []byte { p[3]++; return p }),
		"too short":       ask(func(p []byte) []byte { return p[:probeHead-1] }),
		"too long":        ask(func(p []byte) []byte { return append(p, make([]byte, MaxProbe)...) }),
		"gossip":          append([]byte{1}, make([]byte, 100)...),
	} {
		if _, err := conn.WriteTo(packet, server.LocalAddr()); err != nil {
			t.Fatal(err)
		}
		select {
		case got := <-rest:
			if !bytes.Equal(got, packet) {
				t.Errorf("%s: %d bytes arrived changed", name, len(packet))
			}
		case <-time.After(10 * time.Second):
			t.Errorf("%s did not pass", name)
		}
	}
}

// delayedAnswers answers each probe after a delay, in virtual time.
type delayedAnswers struct {
	net.PacketConn
	delay    time.Duration
	answers  chan []byte
	deadline time.Time
}

func (c *delayedAnswers) WriteTo(probe []byte, _ net.Addr) (int, error) {
	answer := bytes.Clone(probe)
	answer[probeKindAt] = probeAnswer
	time.AfterFunc(c.delay, func() { c.answers <- answer })
	return len(probe), nil
}

func (c *delayedAnswers) SetReadDeadline(t time.Time) error {
	c.deadline = t
	return nil
}

func (c *delayedAnswers) ReadFrom(b []byte) (int, net.Addr, error) {
	select {
	case answer := <-c.answers:
		return copy(b, answer), nil, nil
	case <-time.After(time.Until(c.deadline)):
		return 0, nil, os.ErrDeadlineExceeded
	}
}

func TestProbeTimesAnAnswerThatArrivesAfterARetry(t *testing.T) {
	for _, delay := range []time.Duration{100 * time.Millisecond, 800 * time.Millisecond, 1600 * time.Millisecond} {
		synctest.Test(t, func(t *testing.T) {
			conn := &delayedAnswers{delay: delay, answers: make(chan []byte, 3)}
			took, err := ProbeUDP(t.Context(), conn, &net.UDPAddr{}, 64, false)
			if took != delay || err != nil {
				t.Errorf("got a round trip of %s and error %v, want %s", took, err, delay)
			}
		})
	}
}
