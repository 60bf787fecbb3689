package transport

import (
	"crypto/tls"
	"net"
	"testing"
	"time"

	"fleet/node/identity"
	"fleet/node/lib/testcheck"
)

func TestKeepAliveEndsSilence(t *testing.T) {
	t.Parallel()
	l, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
	testcheck.NoError(t, err)
	defer l.Close()
	raw, err := net.DialTCP("tcp", nil, l.Addr().(*net.TCPAddr))
	testcheck.NoError(t, err)
	c := newConn(tls.Server(&helloConn{Conn: raw}, nil), identity.Peer{}, Duplex)
	if !c.KeepAlive() {
		t.Fatal("keepalive is not available")
	}
	testcheck.NoError(t, raw.SetKeepAliveConfig(net.KeepAliveConfig{Enable: true, Idle: time.Second, Interval: time.Second}))
	var longest time.Duration
	for deadline := time.Now().Add(time.Minute); ; time.Sleep(20 * time.Millisecond) {
		silence, ok := c.Silence()
		if !ok || time.Now().After(deadline) {
			t.Fatalf("silent for %s (%v), although the peer answers probes", silence, ok)
		}
		if silence < longest {
			break
		}
		longest = silence
	}
	c.abort()
	if _, ok := c.Silence(); ok {
		t.Error("a closed connection reports its silence")
	}
}
