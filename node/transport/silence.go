package transport

import (
	"net"
	"time"
)

// KeepAliveIdle is the interval between keepalive probes while the peer answers them.
const KeepAliveIdle = 12 * time.Second

// keepAlive makes the kernel probe an idle connection, and close it after 27 s without a reply.
var keepAlive = net.KeepAliveConfig{Enable: true, Idle: KeepAliveIdle, Interval: 3 * time.Second, Count: 5}

// KeepAlive turns on TCP keepalive, so that Silence stays short while the peer's machine is
// reachable. It reports whether Silence works on this connection.
func (c *Conn) KeepAlive() bool {
	if tcp, ok := c.raw().(*net.TCPConn); ok {
		if err := tcp.SetKeepAliveConfig(keepAlive); err != nil {
			return false
		}
	}
	_, ok := c.Silence()
	return ok
}

// Silence returns how long ago the peer's machine last acknowledged data or a keepalive probe.
// It returns false if the connection is closed, or the operating system does not tell.
func (c *Conn) Silence() (time.Duration, bool) {
	switch raw := c.raw().(type) {
	case *net.TCPConn:
		return lastAcknowledged(raw)
	case interface{ Silence() (time.Duration, bool) }: // a simulated network
		return raw.Silence()
	}
	return 0, false
}

func (c *Conn) raw() net.Conn {
	switch under := c.NetConn().(type) {
	case *helloConn:
		return under.Conn
	case *smallRecordConn:
		return under.Conn
	default:
		return under
	}
}
