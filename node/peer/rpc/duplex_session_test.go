package rpc

import (
	"bytes"
	"encoding/binary"
	"io"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"fleet/node/lib/listeners"
	"fleet/node/lib/testcheck"
)

// sessionsRunning reports at which ends of the connection a session is running.
func (p *duplexPair) sessionsRunning() (onVoter, onHost bool) {
	synctest.Wait()
	return hasSession(p.voter.Downlink(nodeB)), hasSession(p.host.Uplink(nodeA))
}

func hasSession(l Link) bool {
	s := l.d.lastSession()
	return s != nil && !s.ended.Load()
}

func (p *duplexPair) callHost(t *testing.T) {
	t.Helper()
	_, err := candidate(t.Context(), p.voter)
	testcheck.NoError(t, err)
}

func TestSessions(t *testing.T) {
	runSimulated(t, "an idle connection has no session", func(t *testing.T) {
		p := newDuplexPair(t)
		for calls := range 3 {
			p.beat(t)
			if onVoter, onHost := p.sessionsRunning(); onVoter || onHost {
				t.Errorf("after %d calls: session on the voter: %t; on the host: %t", calls, onVoter, onHost)
			}
			p.callHost(t)
			time.Sleep(sessionIdle)
		}
	})
	runSimulated(t, "frequent calls share a session", func(t *testing.T) {
		p := newDuplexPair(t)
		for range 5 {
			p.callHost(t)
			time.Sleep(sessionIdle - time.Second)
		}
		if got := p.voter.Downlink(nodeB).d.lastSession().number; got != 1 {
			t.Errorf("%d sessions", got)
		}
	})
	runSimulated(t, "a call succeeds just as the session ends", func(t *testing.T) {
		p := newDuplexPair(t)
		for range 50 {
			p.callHost(t)
			time.Sleep(sessionIdle)
		}
	})
	runSimulated(t, "a running call keeps its session", func(t *testing.T) {
		p := newDuplexPair(t)
		go MethodCarry.Call(t.Context(), p.voter, Agent(nodeB), Empty{}, nil) //nolint:errcheck // ends with the test
		time.Sleep(10 * sessionIdle)
		if onVoter, onHost := p.sessionsRunning(); !onVoter || !onHost {
			t.Errorf("session on the voter: %t; on the host: %t", onVoter, onHost)
		}
	})
	runSimulated(t, "late segments do not disturb the next session", func(t *testing.T) {
		p := newDuplexPair(t)
		p.callHost(t)
		time.Sleep(2 * sessionIdle)
		p.callHost(t)

		const firstSession = 1
		for _, end := range []Link{p.voter.Downlink(nodeB), p.host.Uplink(nodeA)} {
			testcheck.NoError(t, end.d.send(segmentHTTP, firstSession, []byte("not an HTTP/2 frame")))
			testcheck.NoError(t, end.d.send(segmentHTTP, firstSession, nil))
		}
		p.callHost(t)
	})
	runSimulated(t, "a host of release 0.4.0 keeps its only session", func(t *testing.T) {
		p := newVoterEnd(t)
		sessions := listeners.NewQueue(nil, 1)
		sessions.Offer(t.Context(), knownConn{&releasedDuplex{Conn: p.conn}, voter})
		serveUntilCleanup(t, hostServer().ServeUplinks, sessions)
		for range 2 {
			pingFor(t, p.conn, 3*sessionIdle)
			p.callHost(t)
		}
	})
}

// pingFor keeps the other end from closing a connection.
func pingFor(t *testing.T, conn net.Conn, period time.Duration) {
	for range period / duplexPing {
		_, err := conn.Write(appendSegment(nil, segmentPing, 0, nil))
		testcheck.NoError(t, err)
		time.Sleep(duplexPing)
	}
}

// releasedDuplex carries HTTP/2 as release 0.4.0 does. It skips all other segments.
type releasedDuplex struct {
	net.Conn
	unread bytes.Buffer
}

func (d *releasedDuplex) Read(p []byte) (int, error) {
	for d.unread.Len() == 0 {
		var header [segmentHeader]byte
		if _, err := io.ReadFull(d.Conn, header[:]); err != nil {
			return 0, err
		}

		to := io.Discard
		if segmentKind(header[0]) == segmentHTTP {
			to = &d.unread
		}
		size := binary.BigEndian.Uint32(header[5:])
		if _, err := io.CopyN(to, d.Conn, int64(size)); err != nil {
			return 0, err
		}
	}
	return d.unread.Read(p)
}

func (d *releasedDuplex) Write(p []byte) (int, error) {
	_, err := d.Conn.Write(appendSegment(nil, segmentHTTP, unnumbered, p))
	return len(p), err
}

func (*releasedDuplex) SetReadDeadline(time.Time) error  { return nil }
func (*releasedDuplex) SetWriteDeadline(time.Time) error { return nil }
