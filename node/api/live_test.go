package api

import (
	"context"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"fleet/node/api/commandapi"
	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/peer/rpc"
	"fleet/raftfsm/state"
)

// Output arrives completely and exactly once despite a dropped connection, an unreachable
// host, or a result that arrives before the output was fetched.
func TestWatchLive(t *testing.T) {
	f := newFixture(t)
	f.fill(4)
	long := strings.Repeat("0123456789abcde\n", 10_000)
	for i := 1; i <= 4; i++ {
		f.setOutput(i, long, "err\n")
	}
	f.stateWriter.set(func(c *fakeStateWriter) {
		c.output = func(ctx context.Context, host fleet.NodeID, req *rpc.ReadOutputRequest) (*rpc.ReadOutputResponse, error) {
			if host == nodeID(2) {
				return nil, fleet.Errorf(fleet.Unavailable, "no way")
			}
			const written = 100_003 // bytes written so far; ends mid-line
			n := min(uint64(req.Limit), written-req.From.Stdout)
			if n == 0 {
				<-ctx.Done()
				return nil, ctx.Err()
			}
			next := req.From
			next.Stdout += n
			return &rpc.ReadOutputResponse{Next: next, Stdout: []byte(long[req.From.Stdout:next.Stdout]), Started: epoch.UnixNano()}, nil
		}
	})
	id := f.send(1, fleet.InProgress, fleet.InProgress, fleet.InProgress, fleet.Pending)
	c := f.client()
	stdout, stderr := map[string]string{}, map[string]string{}
	finals, broke := 0, false
	err := c.Watch(t.Context(), fleet.WatchCommandRequest{CommandId: id, Live: &fleet.LiveOutput{}}, func(e fleet.WatchEvent) error {
		switch {
		case e.Output != nil:
			stdout[e.Output.Name] += string(e.Output.Stdout)
			stderr[e.Output.Name] += string(e.Output.Stderr)
			if !broke {
				broke = true
				f.stateWriter.set(func(c *fakeStateWriter) { c.readErr = fleet.Errorf(fleet.Unavailable, "try another") })
				time.AfterFunc(200*time.Millisecond, func() {
					f.stateWriter.set(func(c *fakeStateWriter) { c.readErr = nil })
					f.send(1, fleet.Success, fleet.Failed, fleet.Success, fleet.Success)
				})
			}
		case e.Invocation != nil && e.Invocation.Final:
			finals++
			if got := stdout[e.Invocation.Name]; got != long {
				t.Errorf("%s: its result came after %d of %d bytes", e.Invocation.Name, len(got), len(long))
			}
		}
		return nil
	})
	if err != nil || finals != 4 {
		t.Errorf("got %d results and the error %v, want 4 and none", finals, err)
	}
	for i := 1; i <= 4; i++ {
		if name := "web" + string(rune('0'+i)); stdout[name] != long || stderr[name] != "err\n" {
			t.Errorf("%s: %d of %d bytes, stderr %q", name, len(stdout[name]), len(long), stderr[name])
		}
	}
}

// 100 hosts write 256 KiB each while the reader is stalled. The server fetches at most one
// chunk per host, plus what the connection buffers. When the reader resumes, it gets
// everything in order.
func TestWatchLiveBackpressure(t *testing.T) {
	testcheck.Long(t)
	f := newFixture(t)
	const hosts = 100
	f.fill(hosts)
	var text strings.Builder
	for i := 0; text.Len() < 256<<10; i++ {
		fmt.Fprintln(&text, "line", i)
	}
	all := text.String()
	running, ended := make([]fleet.InvocationState, hosts), make([]fleet.InvocationState, hosts)
	for i := range hosts {
		f.setOutput(i+1, all, "")
		running[i], ended[i] = fleet.InProgress, fleet.Success
	}
	var asked atomic.Int64
	f.stateWriter.set(func(c *fakeStateWriter) {
		c.output = func(ctx context.Context, _ fleet.NodeID, req *rpc.ReadOutputRequest) (*rpc.ReadOutputResponse, error) {
			next := req.From
			next.Stdout = min(next.Stdout+uint64(req.Limit), uint64(len(all)))
			asked.Add(int64(next.Stdout - req.From.Stdout))
			return &rpc.ReadOutputResponse{Next: next, Stdout: []byte(all[req.From.Stdout:next.Stdout]), Started: epoch.UnixNano(), Over: next == req.From}, nil
		}
	})
	id := f.send(1, running...)
	stopped, got, finals := false, map[fleet.NodeID]int{}, 0
	err := f.client().Watch(t.Context(), fleet.WatchCommandRequest{CommandId: id, Live: &fleet.LiveOutput{}}, func(e fleet.WatchEvent) error {
		if e.Invocation != nil && e.Invocation.Final {
			finals++
		}
		if e.Output == nil {
			return nil
		}
		if !stopped {
			stopped = true
			for before := int64(-1); before != asked.Load(); time.Sleep(500 * time.Millisecond) {
				before = asked.Load()
			}
			if n := asked.Load(); n > 2*commandapi.LiveMemory {
				t.Errorf("fetched %d MiB while the reader was stalled", n>>20)
			}
			f.send(1, ended...)
		}
		at := got[e.Output.Next.InstanceId]
		if !strings.HasPrefix(all[at:], string(e.Output.Stdout)) {
			t.Fatalf("%s: output differs at byte %d", e.Output.Name, at)
		}
		got[e.Output.Next.InstanceId] = at + len(e.Output.Stdout)
		return nil
	})
	if err != nil || finals != hosts || len(got) != hosts {
		t.Errorf("%v, %d results, output of %d hosts", err, finals, len(got))
	}
	for host, n := range got {
		if n != len(all) {
			t.Errorf("%s: %d of %d bytes", host, n, len(all))
		}
	}
}

// Removing an operator ends their live output, and the server stops polling the host.
func TestWatchLiveEndsOnRemoval(t *testing.T) {
	f := newFixture(t)
	f.fill(1)
	polling, stopped := make(chan struct{}), make(chan struct{})
	f.stateWriter.set(func(c *fakeStateWriter) {
		c.output = func(ctx context.Context, _ fleet.NodeID, req *rpc.ReadOutputRequest) (*rpc.ReadOutputResponse, error) {
			if req.From.Stdout == 0 {
				return &rpc.ReadOutputResponse{Next: rpc.OutputPlace{Stdout: 6}, Stdout: []byte("hello\n"), Started: epoch.UnixNano()}, nil
			}
			close(polling)
			<-ctx.Done()
			close(stopped)
			return nil, ctx.Err()
		}
	})
	id := f.send(1, fleet.InProgress)
	err := f.client().Watch(t.Context(), fleet.WatchCommandRequest{CommandId: id, Live: &fleet.LiveOutput{}}, func(e fleet.WatchEvent) error {
		if e.Output != nil {
			<-polling
			f.write(func(txn *state.Txn) {
				txn.RevokeOperator(&state.FormerOperator{Operator: *txn.Operator(f.cred.Operator), Ended: 1, Index: 1})
			})
		}
		return nil
	})
	if fleet.KindOf(err) != fleet.Unauthenticated {
		t.Errorf("got %v, want unauthenticated", err)
	}
	select {
	case <-stopped:
	case <-time.After(time.Minute):
		t.Error("the server still polls the host")
	}
}

// A client that watches only the newest lines still gets the normal results.
func TestWatchNewest(t *testing.T) {
	f := newFixture(t)
	f.fill(1)
	f.setOutput(1, "hello\n", "")
	f.stateWriter.set(func(c *fakeStateWriter) {
		c.output = func(_ context.Context, _ fleet.NodeID, req *rpc.ReadOutputRequest) (*rpc.ReadOutputResponse, error) {
			if !req.Newest {
				t.Error("the full output was requested")
			}
			return &rpc.ReadOutputResponse{Stdout: []byte("hel")}, nil
		}
	})
	id := f.send(1, fleet.InProgress)
	var newest, final string
	err := f.client().Watch(t.Context(), fleet.WatchCommandRequest{CommandId: id, Output: true, Live: &fleet.LiveOutput{Newest: true}}, func(e fleet.WatchEvent) error {
		if e.Output != nil && newest == "" {
			newest = string(e.Output.Stdout)
			f.send(1, fleet.Success)
		}
		if e.Invocation != nil && e.Invocation.Final {
			final = e.Invocation.Stdout.Text
		}
		return nil
	})
	if err != nil || newest != "hel" || final != "hello\n" {
		t.Errorf("%v, newest %q, final %q", err, newest, final)
	}
}
