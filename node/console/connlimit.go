package console

import (
	"context"
	"fmt"
	"math"
	"net"
	"sync"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/quota"
	"fleet/node/lib/sleep"
	"fleet/node/transport"
)

// Limits on a shared console's connections to each voter. A voter accepts 256 in total, and
// some must remain for operators who connect directly.
const (
	maxVoterConns  = 128
	maxPersonConns = 32

	connRetry = 50 * time.Millisecond
)

// A connLimit bounds a shared console's connections to each voter, in total and for each operator.
type connLimit struct {
	dial    transport.DialFunc
	voters  *quota.Slots[string]
	persons *quota.Slots[personAt]
}

type personAt struct {
	name    fleet.OperatorName
	address string
}

// LimitConnections returns the dialer for the logins.Connector of a shared console. If dial is
// nil, net.Dialer is used.
func LimitConnections(dial transport.DialFunc) func(fleet.OperatorName) transport.DialFunc {
	if dial == nil {
		dial = new(net.Dialer).DialContext
	}
	l := &connLimit{
		dial:    dial,
		voters:  quota.NewSlots[string](math.MaxInt, maxVoterConns),
		persons: quota.NewSlots[personAt](math.MaxInt, maxPersonConns),
	}
	return l.dialer
}

// dialer returns an operator's dial function, which blocks while a connection limit is
// reached. The client tries other voters in the meantime.
func (l *connLimit) dialer(name fleet.OperatorName) transport.DialFunc {
	return func(ctx context.Context, network, address string) (net.Conn, error) {
		who := personAt{name, address}
		for !l.enter(who) {
			if !sleep.For(ctx, connRetry) {
				return nil, fmt.Errorf("you or the console have too many connections to this voter: %w", ctx.Err())
			}
		}

		// A connection can be closed more than once, but must release its slots only once.
		leave := sync.OnceFunc(func() {
			l.voters.Release(address)
			l.persons.Release(who)
		})
		conn, err := l.dial(ctx, network, address)
		if err != nil {
			leave()
			return nil, err
		}
		return &limitedConn{conn, leave}, nil
	}
}

func (l *connLimit) enter(who personAt) bool {
	if !l.persons.Acquire(who) {
		return false
	}
	if !l.voters.Acquire(who.address) {
		l.persons.Release(who)
		return false
	}
	return true
}

type limitedConn struct {
	net.Conn
	leave func()
}

func (c *limitedConn) Close() error {
	defer c.leave()
	return c.Conn.Close()
}
