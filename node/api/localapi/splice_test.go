package localapi

import (
	"context"
	"io"
	"log/slog"
	"net"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
)

// localSocket serves a local socket whose splices are made by f.
func localSocket(t *testing.T, f func(context.Context) (net.Conn, error)) (socket *client.Local, stop func()) {
	t.Helper()
	path := filepath.Join(t.TempDir(), "fleet.sock")
	l, err := Listen(path)
	testcheck.NoError(t, err)
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error, 1)
	go func() { done <- Serve(ctx, l, fakeLocal{f}, slog.New(slog.DiscardHandler)) }()
	stop = sync.OnceFunc(func() {
		cancel()
		if err := <-done; err != nil {
			t.Errorf("serve: %v", err)
		}
	})
	t.Cleanup(stop)
	return client.OpenLocal(path), stop
}

// echo fakes a quorum member that echoes its input, and signals left on disconnect.
func echo(left chan<- struct{}) func(context.Context) (net.Conn, error) {
	return func(context.Context) (net.Conn, error) {
		ours, theirs := net.Pipe()
		go func() {
			_, _ = io.Copy(theirs, theirs)
			_ = theirs.Close()
			left <- struct{}{}
		}()
		return ours, nil
	}
}

func TestSplice(t *testing.T) {
	left := make(chan struct{}, 2*maxSplices)
	socket, stop := localSocket(t, echo(left))
	roundTrip := func(c net.Conn) {
		t.Helper()
		sent := []byte("\x16\x03\x01\x00any bytes\r\n\r\n\x00")
		if _, err := c.Write(sent); err != nil {
			t.Fatal(err)
		}
		echoed := make([]byte, len(sent))
		if _, err := io.ReadFull(c, echoed); err != nil || string(echoed) != string(sent) {
			t.Errorf("read %q, %v; want %q", echoed, err, sent)
		}
	}
	first, err := socket.Splice(t.Context())
	testcheck.NoError(t, err)
	roundTrip(first)
	if err := first.Close(); err != nil {
		t.Error(err)
	}
	<-left // the quorum member sees the disconnect

	var all []net.Conn
	for len(all) < maxSplices {
		c, err := socket.Splice(t.Context())
		if fleet.KindOf(err) == fleet.Throttled && len(all) == maxSplices-1 {
			continue // the first splice has not released its slot yet
		}
		if err != nil {
			t.Fatalf("splice %d: %v", len(all)+1, err)
		}
		all = append(all, c)
	}
	if _, err := socket.Splice(t.Context()); fleet.KindOf(err) != fleet.Throttled {
		t.Errorf("one splice too many: %v, want throttled", err)
	}
	if _, err := socket.Status(t.Context()); err != nil {
		t.Errorf("status beside the splices: %v", err)
	}
	for _, c := range all {
		roundTrip(c)
	}
	stop() // must close all splices and return
	for _, c := range all {
		if _, err := c.Read(make([]byte, 1)); err == nil {
			t.Error("a splice outlives its agent")
		}
		_ = c.Close()
	}
}

func TestSpliceWithoutQuorum(t *testing.T) {
	socket, _ := localSocket(t, func(context.Context) (net.Conn, error) {
		return nil, fleet.Errorf(fleet.NoQuorum, "this host reaches no quorum host").WithHint("look")
	})
	_, err := socket.Splice(t.Context())
	if fleet.KindOf(err) != fleet.NoQuorum || !strings.Contains(err.Error(), "reaches no quorum host") || fleet.HintOf(err) != "look" {
		t.Errorf("got %v", err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	block := make(chan struct{})
	t.Cleanup(func() { close(block) })
	unresponsive, _ := localSocket(t, func(ctx context.Context) (net.Conn, error) {
		cancel() // the caller gives up
		select {
		case <-ctx.Done():
		case <-block:
		}
		return nil, fleet.Errorf(fleet.NoQuorum, "too late")
	})
	if c, err := unresponsive.Splice(ctx); err == nil {
		_ = c.Close()
		t.Error("the client kept waiting for an unresponsive agent")
	} else {
		testcheck.Error(t, err, fleet.Unavailable, "did not connect to a voter")
	}
}
