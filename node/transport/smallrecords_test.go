package transport

import (
	"bytes"
	"io"
	"net"
	"testing"

	"fleet/node/fleet"
	"fleet/node/lib/memnet"
	"fleet/node/lib/testcheck"
)

// bufferMeter records the largest buffer that a connection is read into.
type bufferMeter struct {
	net.Conn
	largest int
}

func (m *bufferMeter) Read(p []byte) (int, error) {
	m.largest = max(m.largest, len(p))
	return m.Conn.Read(p)
}

func TestDuplexKeepsVotersBufferSmall(t *testing.T) {
	w := newWorld(t)
	network := memnet.New(1)
	voter := w.host()
	listener := w.serve(network, "10.0.0.1", voter, nil).Listener(Duplex)
	agent := w.serve(network, "10.0.0.2", w.host(), nil)

	dialed, err := agent.DialPeer(t.Context(), Duplex, fleet.RoleAgent, "10.0.0.1:7790", fleet.RoleQuorum, voter.node)
	testcheck.NoError(t, err)
	defer dialed.Close()
	accepted, err := listener.Accept()
	testcheck.NoError(t, err)
	defer accepted.Close()

	socket := accepted.(*Conn).NetConn().(*helloConn)
	meter := &bufferMeter{Conn: socket.Conn}
	socket.Conn = meter

	for _, size := range []int{1, smallRecord, smallRecord + 1, 30_000, 30_001, 30_002, 30_003} {
		sent := bytes.Repeat([]byte{byte(size)}, size)
		_, err := dialed.Write(sent)
		testcheck.NoError(t, err)

		received := make([]byte, size)
		_, err = io.ReadFull(accepted, received)
		testcheck.NoError(t, err)
		if !bytes.Equal(received, sent) {
			t.Fatalf("a message of %d bytes was changed", size)
		}
	}
	if meter.largest > 6<<10 {
		t.Errorf("the voter's read buffer has %d bytes", meter.largest)
	}
}
