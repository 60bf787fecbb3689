package listeners

import (
	"errors"
	"io"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"fleet/node/lib/testcheck"
)

func TestLimitClosesExcessConnections(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q, accepted := NewQueue(nil, 0), make(chan net.Conn, 4)
		l := Limit(q, 1)
		defer l.Close()
		go func() {
			for c, err := l.Accept(); err == nil; c, err = l.Accept() {
				accepted <- c
			}
		}()
		for i, want := range []error{nil, io.ErrClosedPipe, nil, io.ErrClosedPipe} {
			c, _ := net.Pipe()
			q.Offer(t.Context(), c)
			synctest.Wait()
			if err := c.SetDeadline(time.Time{}); !errors.Is(err, want) {
				t.Fatalf("connection %d: got %v, want %v", i, err, want)
			}
			if want != nil {
				open := <-accepted
				testcheck.NoError(t, errors.Join(open.Close(), open.Close())) // frees one slot
			}
		}
	})
}
