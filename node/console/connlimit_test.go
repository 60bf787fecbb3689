package console

import (
	"context"
	"errors"
	"fmt"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"fleet/node/fleet"
)

func TestConnLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		down := true
		dialer := LimitConnections(func(context.Context, string, string) (net.Conn, error) {
			if down {
				return nil, errors.New("connection refused")
			}
			conn, _ := net.Pipe()
			return conn, nil
		})
		dial := func(name, voter string, want bool) net.Conn {
			t.Helper()
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			conn, err := dialer(fleet.OperatorName(name))(ctx, "tcp", voter)
			if (err == nil) != want {
				t.Fatalf("%s to %s: got %v, want success: %t", name, voter, err, want)
			}
			return conn
		}
		dial("alice", "first", false) // a failed dial uses no slot
		down = false
		var last net.Conn
		for range maxPersonConns {
			last = dial("alice", "first", true)
		}
		dial("alice", "first", false)
		for i := range maxVoterConns - maxPersonConns {
			dial(fmt.Sprint(i), "first", true)
		}
		dial("bob", "first", false)
		dial("alice", "second", true)

		time.AfterFunc(time.Second/2, func() { last.Close(); last.Close() })
		dial("bob", "first", true)
		dial("bob", "first", false)
	})
}
