package devfleet

import (
	"bytes"
	"context"
	"errors"
	"io"
	"os"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"fleet/node"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/testcheck"
	"fleet/node/peer/rpc"
	"fleet/node/trust/ticket"
)

// TestFlood uses the keys of all non-voting agents to send permitted requests as fast as
// possible: heartbeats, results, blobs, renewals, address changes and queries. Operators and
// hosts must still be served, log growth must stay within the quotas, and memory must be
// bounded. On an otherwise idle machine (make test-scale), the leader must not change.
func TestFlood(t *testing.T) {
	testcheck.Long(t)
	// The flood shares the voters' process. Beside other tests, they wait longer for a processor
	// than a short lease lasts.
	lasts, timing := 4*time.Second, &node.Timing{Heartbeat: heartbeat, Crowded: true}
	if os.Getenv("FLEET_SCALE") != "" {
		lasts, timing = time.Minute, nil
	}
	const voters, agents = 3, 5
	f := startFleetWith(t, voters+agents, voters, timing)
	s := &scene{Fleet: f, dir: t.TempDir()}
	s.connect(t)
	var honest []fleet.NodeID
	for _, n := range s.voters() {
		honest = append(honest, n.ID())
	}
	ask := func() time.Duration {
		began := time.Now()
		s.call(t, "DescribeNodes", fleet.DescribeNodesRequest{}, new(fleet.DescribeNodesResult))
		return time.Since(began)
	}
	var quiet []time.Duration
	for range 50 {
		quiet = append(quiet, ask())
	}
	applied := func() uint64 {
		var q fleet.DescribeQuorumResult
		s.call(t, "DescribeQuorum", fleet.DescribeQuorumRequest{}, &q)
		most := uint64(0)
		for _, m := range q.Members {
			most = max(most, m.AppliedIndex)
		}
		return most
	}
	memory := func() uint64 {
		var m runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&m)
		return m.HeapAlloc
	}
	leader, entries, heap := f.AwaitLeader(t.Context()), applied(), memory()

	ctx, cancel := context.WithCancel(t.Context())
	var evil sync.WaitGroup
	var asked, done atomic.Int64
	for i := voters + 1; i <= voters+agents; i++ {
		l := s.steal(t, nodeName(i))
		th := s.thief(t, l, fleet.RoleAgent, l.agent)
		for _, n := range s.voters() {
			to := rpc.QuorumHost(n.ID())
			for _, attack := range th.floods(to) {
				evil.Go(func() {
					for ctx.Err() == nil {
						asked.Add(1)
						if attack(ctx) == nil {
							done.Add(1)
						}
					}
				})
			}
		}
	}
	var during []time.Duration
	began, peak := time.Now(), uint64(0)
	commands := 0
	for time.Since(began) < lasts {
		id := s.send(t, s.sign(t, "SendCommand", s.script("true", honest...)))
		for range 10 {
			during = append(during, ask())
		}
		s.finished(t, id)
		commands++
		peak = max(peak, memory())
	}
	flood := time.Since(began)
	cancel()
	evil.Wait()

	grown := applied() - entries
	// Each agent's writes are rate-limited, and results for unknown commands add no entries. Each
	// real command adds a few.
	allowed := uint64(agents*voters)*uint64(10+flood.Seconds()/10+1) + uint64(commands)*20
	p := func(d []time.Duration) time.Duration { slices.Sort(d); return d[len(d)*99/100] }
	t.Logf("%s of flood: %d calls, %d of them did something; %d commands on %d hosts; p99 of a read %s before, %s during; heap %d MiB before, %d at most; %d log entries (%d allowed)",
		flood.Round(time.Millisecond), asked.Load(), done.Load(), commands, len(honest), p(quiet), p(during), heap>>20, peak>>20, grown, allowed)
	if grown > allowed {
		t.Errorf("the log grew by %d entries, %d are allowed", grown, allowed)
	}
	if peak > heap+256<<20 {
		t.Errorf("the heap grew from %d to %d MiB", heap>>20, peak>>20)
	}
	if os.Getenv("FLEET_SCALE") != "" && f.Leader() != leader {
		t.Error("the leader changed")
	}
}

// floods are the calls that an agent may make of a quorum host.
func (th *thief) floods(to rpc.Target) []func(context.Context) error {
	result := ticket.SignResult(th.key, ticket.Result{
		Fleet: th.info.Fleet, Command: "00000000-0000-4000-8000-000000000001", Attempt: 1, Node: th.info.Node, State: fleet.Success,
	})
	junk := bytes.Repeat([]byte("x"), 1<<20)
	var epoch atomic.Uint32
	epoch.Store(uint32(time.Now().Unix()))
	return []func(context.Context) error{
		func(ctx context.Context) error {
			_, err := rpc.MethodHeartbeat.Call(ctx, th.rpc, to, &rpc.HeartbeatRequest{Version: "evil"})
			return err
		},
		func(ctx context.Context) error {
			_, err := rpc.MethodReport.Call(ctx, th.rpc, to, &rpc.ReportRequest{Result: result})
			return err
		},
		func(ctx context.Context) error {
			head := rpc.BlobHead{Digest: fleet.Sum([]byte("other")), Size: int64(len(junk))}
			answer, err := rpc.MethodPutBlob.Call(ctx, th.rpc, to, head, bytes.NewReader(junk))
			if err != nil {
				return err
			}
			_, err = io.Copy(io.Discard, answer)
			return errors.Join(err, answer.Close())
		},
		func(ctx context.Context) error {
			_, err := rpc.MethodRenew.Call(ctx, th.rpc, to, &rpc.Empty{})
			return err
		},
		func(ctx context.Context) error {
			n := epoch.Add(1)
			address := "127.0.0.1:1" // an unreachable address that changes on every call
			if n%2 == 0 {
				address = "127.0.0.1:2"
			}
			change, err := identity.NewAddressChange(identity.AddressChange{Fleet: th.info.Fleet, Node: th.info.Node, Address: address, Epoch: n}, th.key)
			if err != nil {
				return err
			}
			_, err = rpc.MethodChangeAddress.Call(ctx, th.rpc, to, &rpc.ChangeAddressRequest{Change: change})
			return err
		},
		func(ctx context.Context) error {
			_, err := rpc.MethodListed.Call(ctx, th.rpc, to, &rpc.ListedRequest{})
			return err
		},
	}
}
