package rpc

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/listeners"
	"fleet/node/lib/memnet"
	"fleet/node/lib/testcheck"
	"fleet/node/lib/wire"
)

// duplexPair is a host and a voter with one duplex connection. The host can also dial.
type duplexPair struct {
	host, voter *Client
	lan         *lan
	network     *memnet.Network // carries only conn
	conn        net.Conn
	stopped     chan struct{} // signaled when the voter's blocking Renew handler returns
}

var (
	atVoter   = QuorumHost(nodeA)
	largeList = bytes.Repeat([]byte("0123456789"), 100_000)
)

func (p *duplexPair) server() *Server {
	s := NewServer(quiet(), Methods, peerOf)
	MethodHeartbeat.Handle(s, func(_ context.Context, peer identity.Peer, _ *HeartbeatRequest) (*HeartbeatResponse, error) {
		return &HeartbeatResponse{Leader: peer.Node}, nil
	})
	MethodAssignments.Handle(s, func(context.Context, identity.Peer, *Empty) (*AssignmentsResponse, error) {
		return &AssignmentsResponse{List: largeList}, nil
	})
	Op[Empty, Empty](MethodRenew).Handle(s, func(ctx context.Context, _ identity.Peer, _ *Empty) (*Empty, error) {
		<-ctx.Done()
		p.stopped <- struct{}{}
		return nil, ctx.Err()
	})
	MethodPutBlob.Handle(s, func(context.Context, identity.Peer, []byte, io.Reader, io.Writer) error { return nil })
	return s
}

func newDuplexPair(t *testing.T) *duplexPair {
	p := newVoterEnd(t)
	useDuplex(t, p.host, nodeA, p.conn)
	synctest.Wait()
	return p
}

// useDuplex runs a host's end of a duplex connection.
func useDuplex(t *testing.T, c *Client, to fleet.NodeID, conn net.Conn) {
	serveDuplex(t, hostServer(), c, to, conn)
}

// serveDuplex is useDuplex with the host's server.
func serveDuplex(t *testing.T, server *Server, c *Client, to fleet.NodeID, conn net.Conn) {
	sessions := listeners.NewQueue(nil, 0)
	serveUntilCleanup(t, server.ServeUplinks, sessions)
	link := c.UseDuplex(to, knownConn{conn, voter}, func(s net.Conn) bool { return sessions.Offer(t.Context(), s) })
	t.Cleanup(func() { testcheck.NoError(t, link.Close()) })
}

// newVoterEnd returns a pair whose host does not use its connection yet.
func newVoterEnd(t *testing.T) *duplexPair {
	p := &duplexPair{lan: &lan{}, network: memnet.New(1), stopped: make(chan struct{}, 8)}
	p.host, p.voter = closing(t, NewClient(p.lan.dialAs(agentB))), closing(t, NewClient(p.lan.dialAs(voter)))
	s := p.server()
	serve(t, s, p.lan.listen(atVoter))
	port, err := p.network.Host("10.0.0.1").Listen("tcp", 1)
	testcheck.NoError(t, err)
	defer port.Close()
	p.conn, err = p.network.Host("10.0.0.2").DialContext(t.Context(), "tcp", "10.0.0.1:1")
	testcheck.NoError(t, err)
	accepted, err := port.Accept()
	testcheck.NoError(t, err)

	in := listeners.NewQueue(nil, 1)
	in.Offer(t.Context(), knownConn{accepted, agentB})
	var wg sync.WaitGroup
	wg.Go(func() { _ = p.voter.ServeDuplex(t.Context(), in, s) })
	t.Cleanup(wg.Wait)
	synctest.Wait()
	return p
}

func (p *duplexPair) beat(t *testing.T) {
	t.Helper()
	resp, err := MethodHeartbeat.Call(t.Context(), p.host, atVoter, &HeartbeatRequest{})
	if err != nil || resp.Leader != nodeB {
		t.Errorf("heartbeat: %+v, %v", resp, err)
	}
}

// voterPrefersConnection reports whether the voter's next call would try the duplex connection first.
func (p *duplexPair) voterPrefersConnection() bool {
	pc := p.voter.acquireReverseConn(nodeB, unlessSuspect)
	if pc == nil {
		return false
	}
	p.voter.release(pc)
	return true
}

func TestDuplex(t *testing.T) {
	runSimulated(t, "both directions share the connection, also after a day of silence", func(t *testing.T) {
		p := newDuplexPair(t)
		for range 2 {
			var wg sync.WaitGroup
			wg.Go(func() { p.beat(t) })
			wg.Go(func() {
				resp, err := MethodAssignments.Call(t.Context(), p.host, atVoter, &Empty{})
				if err != nil || !bytes.Equal(resp.List, largeList) {
					t.Errorf("the large reply differs: %v", err)
				}
			})
			_, err := candidate(t.Context(), p.voter)
			wg.Wait()
			testcheck.NoError(t, err)
			time.Sleep(24 * time.Hour)
		}
		if got := p.lan.dialled(); got != 0 {
			t.Errorf("%d dials", got)
		}
	})
	runSimulated(t, "a host that was silent once is not dialled after its next heartbeat", func(t *testing.T) {
		p := newDuplexPair(t)
		// A host that is only slow would answer the ping that HTTP/2 sends with a cancellation.
		p.network.CutOneWay(p.network.Host("10.0.0.1"), p.network.Host("10.0.0.2"))
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if _, err := MethodInstallQuorum.Call(ctx, p.voter, atHost, &InstallQuorumRequest{}); err == nil {
			t.Fatal("the host answered")
		}

		synctest.Wait()
		if p.voterPrefersConnection() {
			t.Error("the voter prefers a connection that may be half open")
		}

		// The ping is still held back, so the heartbeat is all that the voter hears.
		var heartbeat sync.WaitGroup
		heartbeat.Go(func() { p.beat(t) })
		synctest.Wait()
		if !p.voterPrefersConnection() {
			t.Error("the voter still prefers other routes to the host's connection")
		}

		p.network.HealAll()
		heartbeat.Wait()
	})
	runSimulated(t, "the method table applies", func(t *testing.T) {
		p := newDuplexPair(t)
		check := func(m Method, size int, want fleet.Kind) {
			if _, err := p.host.callVoter(t.Context(), atVoter, m, frameBytes(make([]byte, size))); fleet.KindOf(err) != want {
				t.Errorf("%s: %v, want %s", m.Name, err, want)
			}
		}
		for _, m := range Methods {
			if !allowed(m, fleet.RoleAgent) {
				check(m, 1, fleet.Denied)
			}
		}
		check(p.host.table[MethodPutBlob.Name], 1, fleet.NotFound)
		for range generalQuota.Rate.Burst {
			check(p.host.table[MethodHeartbeat.Name], 8<<10, fleet.TooLarge)
		}
		check(p.host.table[MethodHeartbeat.Name], 1, fleet.Throttled)
	})
	runSimulated(t, "a caller that gives up ends the handler", func(t *testing.T) {
		p := newDuplexPair(t)
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		_, err := Op[Empty, Empty](MethodRenew).Call(ctx, p.host, atVoter, &Empty{})
		if synctest.Wait(); fleet.KindOf(err) != fleet.Unknown || len(p.stopped) != 1 {
			t.Errorf("%v; %d handlers ended", err, len(p.stopped))
		}
		p.beat(t)
	})
	runSimulated(t, "a stream's connection is closed at the next heartbeat", func(t *testing.T) {
		p := newDuplexPair(t)
		answer, err := MethodPutBlob.Call(t.Context(), p.host, atVoter, BlobHead{}, nil)
		testcheck.NoError(t, err)
		testcheck.NoError(t, answer.Close())
		p.beat(t)
		if synctest.Wait(); p.lan.dialled() != 1 || len(p.host.all) != 0 {
			t.Errorf("%d dials, %d still open", p.lan.dialled(), len(p.host.all))
		}
	})
	runSimulated(t, "an invalid segment ends the connection, and the host dials", func(t *testing.T) {
		p := newDuplexPair(t)
		_, err := p.conn.Write(appendSegment(nil, segmentReply, 1, nil))
		testcheck.NoError(t, err)
		p.beat(t)
		if synctest.Wait(); p.lan.dialled() != 1 || len(p.voter.Reversed()) != 0 {
			t.Errorf("%d dials; connected: %v", p.lan.dialled(), p.voter.Reversed())
		}
	})
	runSimulated(t, "both ends close a silent connection", func(t *testing.T) {
		p := newDuplexPair(t)
		p.beat(t)
		p.host.uplinks[atVoter].ping.Stop()
		silent, _ := net.Pipe()
		useDuplex(t, p.host, nodeB, silent)
		time.Sleep(duplexSilence)
		if synctest.Wait(); len(p.voter.Reversed()) != 0 || len(p.host.uplinks) != 0 {
			t.Errorf("the voter has %v, and the host %v", p.voter.Reversed(), p.host.uplinks)
		}
	})
	runSimulated(t, "a host that reads no replies is disconnected", func(t *testing.T) {
		var calls []byte
		for id := range uint32(2 * maxDuplexCalls) {
			calls = append(calls, appendSegment(nil, segmentCall, id, []byte("Unknown"))...)
		}
		if err := readAsVoter(t, calls); !errors.Is(err, errSegment) {
			t.Errorf("got %v", err)
		}
	})
}

// scriptedConn reads fixed bytes. Its writes block.
type scriptedConn struct {
	net.Conn
	r io.Reader
}

func (c scriptedConn) Read(p []byte) (int, error) { return c.r.Read(p) }

func scripted(b []byte) net.Conn {
	conn, _ := net.Pipe()
	return scriptedConn{conn, bytes.NewReader(b)}
}

func readAsVoter(t *testing.T, b []byte) error {
	work := &service{Server: (&duplexPair{stopped: make(chan struct{}, maxDuplexCalls)}).server(), ended: make(chan struct{})}
	defer work.wait()
	ctx, cancel := context.WithCancel(t.Context())
	return readUntilError(work.newDownlink(ctx, scripted(b), agentB, cancel))
}

func readUntilError(d *duplex) error {
	for {
		if err := d.readSegment(); err != nil {
			return errors.Join(err, d.Close())
		}
	}
}

func discardSession(s net.Conn) bool {
	go io.Copy(io.Discard, s) //nolint:errcheck // ends with the session
	return true
}

// TestDuplexFormats pins what later releases must read.
func TestDuplexFormats(t *testing.T) {
	for i, kind := range []segmentKind{segmentHTTP, segmentCall, segmentCancel, segmentPart, segmentReply, segmentError, segmentPing} {
		if got := appendSegment(nil, kind, 258, []byte("x")); !bytes.Equal(got, []byte{byte(i + 1), 0, 0, 1, 2, 0, 0, 0, 1, 'x'}) {
			t.Errorf("kind %d: % x", kind, got)
		}
	}
	resp := &HeartbeatResponse{PackedView: []byte("\x01\x1c\x00\xe3\xff\x91\x82\xa1i\xb4" + nodeA + "\xa1x\xc3")}
	if err := resp.Unpack(); err != nil || len(resp.View) != 1 || resp.View[0].ID != nodeA || !resp.View[0].Removed {
		t.Errorf("unpacked %+v, %v", resp.View, err)
	}
}

func FuzzDuplex(f *testing.F) {
	f.Add(slices.Concat(appendSegment(nil, segmentCall, 1, []byte("Heartbeat\x00\x01\x00\x00\x00\x01\x80")), appendSegment(nil, segmentCancel, 1, nil)))
	f.Add(slices.Concat(appendSegment(nil, segmentPart, 1, []byte("12345")), appendSegment(nil, segmentHTTP, 0, []byte("x")), appendSegment(nil, segmentReply, 1, []byte("67890"))))
	f.Fuzz(func(t *testing.T, b []byte) {
		call := &pendingCall{limit: 8, done: make(chan struct{})}
		u := &uplink{serve: discardSession, pending: map[uint32]*pendingCall{1: call}}
		u.duplex = newDuplex(scripted(b), u.handleSegment, func() {})
		for _, err := range []error{readAsVoter(t, b), readUntilError(u.duplex)} {
			endOfInput := errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF)
			if !endOfInput && !errors.Is(err, errSegment) {
				t.Errorf("reading ended with %v", err)
			}
		}
		if len(call.frame) > call.limit {
			t.Errorf("a reply of %d bytes", len(call.frame))
		}
	})
}

func FuzzPackedView(f *testing.F) {
	f.Add(PackView([]ViewRow{{ID: nodeA, Name: "web01", Labels: map[string]string{"env": "prod"}}, {ID: nodeB, Removed: true}}))
	f.Add(PackView([]ViewRow{{ID: nodeA, Name: "\x1b[2J"}}))
	f.Add(PackView(slices.Repeat([]ViewRow{{ID: nodeA, Name: "web01", Address: strings.Repeat("x", 250)}}, maxUnpackedView/250)))
	f.Fuzz(func(t *testing.T, b []byte) {
		resp := &HeartbeatResponse{PackedView: b}
		if resp.Unpack() == nil && (resp.Validate() != nil || len(wire.MustMarshal(resp.View)) > maxUnpackedView) {
			t.Errorf("accepted %d rows: %v", len(resp.View), resp.Validate())
		}
	})
}
