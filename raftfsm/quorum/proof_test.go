package quorum

import (
	"context"
	"errors"
	"io"
	"net"
	"os"
	"syscall"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
)

// An RPC is retried on a new connection only if the peer had closed the pooled one.
func TestRetryStaleConn(t *testing.T) {
	reset := &net.OpError{Op: "write", Err: os.NewSyscallError("write", syscall.ECONNRESET)}
	for name, c := range map[string]struct {
		answers []error
		calls   int
	}{
		"all kept ones were dead": {[]error{reset, io.EOF, net.ErrClosed, nil}, 4},
		"the peer is gone":        {[]error{reset, syscall.ECONNREFUSED, nil}, 2},
		"it hangs up each time":   {[]error{io.EOF, io.EOF, io.EOF, io.EOF, nil}, 4},
		"it says no":              {[]error{errors.New("no"), nil}, 1},
	} {
		calls := 0
		err := retryStaleConn(func() error { calls++; return c.answers[calls-1] })
		if calls != c.calls || !errors.Is(err, c.answers[calls-1]) {
			t.Errorf("%s: %d calls, %v; want %d", name, calls, err, c.calls)
		}
	}
}

// resetConn accepts writes and fails reads with a reset, like a connection to a restarted peer.
type resetConn struct{ net.Conn }

func (resetConn) Write(b []byte) (int, error) { return len(b), nil }

func (resetConn) Read([]byte) (int, error) {
	return 0, &net.OpError{Op: "read", Err: os.NewSyscallError("read", syscall.ECONNRESET)}
}

// A connection reset must still trigger a retry after it has passed through Raft's transport.
func TestRetryAfterConnectionReset(t *testing.T) {
	ours, theirs := net.Pipe()
	defer ours.Close()
	defer theirs.Close()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	testcheck.NoError(t, err)
	dials := 0
	layer := newStreamLayer(t.Context(), Config{Self: "n1", Listener: listener, Dial: func(context.Context, fleet.NodeID) (net.Conn, error) {
		if dials++; dials == 1 {
			return resetConn{ours}, nil
		}
		return nil, syscall.ECONNREFUSED
	}})
	trans := provingTransport{NetworkTransport: raft.NewNetworkTransportWithConfig(&raft.NetworkTransportConfig{
		Stream: layer, MaxPool: keptConns, MaxRPCsInFlight: 1, Timeout: time.Second, Logger: hclog.NewNullLogger(),
	})}
	defer trans.Close()
	var resp raft.RequestVoteResponse
	if err := trans.RequestVote("n2", "n2", &raft.RequestVoteRequest{Term: 2}, &resp); dials != 2 || !errors.Is(err, syscall.ECONNREFUSED) {
		t.Errorf("%d dials, %v; want a second one", dials, err)
	}
}

// While the multiplier is being raised, other voters can elect a leader within this one's lease.
func TestMultiplierDoesNotWeakenReads(t *testing.T) {
	timing := DefaultTiming.Times(5)
	for _, c := range []struct {
		age              time.Duration
		dropped, inDoubt bool
	}{
		{age: DefaultTiming.Heartbeat / 2},
		{age: DefaultTiming.Heartbeat, inDoubt: true},
		{age: timing.Lease + time.Millisecond, dropped: true},
	} {
		trans := provingTransport{doubt: &doubt{limit: timing.maxProofAge}, lease: timing.Lease}
		arrived := time.Now()
		err := trans.checkAge(c.age, &raft.AppendEntriesRequest{}, &raft.AppendEntriesResponse{})
		if inDoubt := trans.doubt.exists(arrived); errors.Is(err, errLate) != c.dropped || inDoubt != c.inDoubt {
			t.Errorf("a response aged %v: got doubt %t and the error %v, want doubt %t and dropped %t", c.age, inDoubt, err, c.inDoubt, c.dropped)
		}
	}
}
