package loopback

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"time"

	"fleet/node"
	"fleet/node/api/client"
	"fleet/node/cluster/enrollment"
	"fleet/node/devfleet"
	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/sim"
	"fleet/node/ssm"
	"fleet/node/system/process"
	"fleet/raftfsm/entry"
)

func startFleet(b *testing.B, nodes, quorum int, starter process.Starter) *devfleet.Fleet {
	b.Helper()
	f, err := devfleet.Start(b.Context(), devfleet.Options{
		Dir: filepath.Join(b.TempDir(), "fleet"), Nodes: nodes, Quorum: quorum, Starter: starter,
		Logger: slog.New(slog.NewTextHandler(io.Discard, nil)),
	})
	if err != nil {
		b.Fatal(err)
	}
	b.Cleanup(func() {
		if err := f.Stop(context.Background()); err != nil {
			b.Error(err)
		}
	})
	return f
}

// report reports the median and 99th percentile of the durations.
func report(b *testing.B, took []time.Duration) {
	slices.Sort(took)
	at := func(p int) float64 { return float64(took[min(len(took)-1, len(took)*p/100)].Microseconds()) / 1000 }
	b.ReportMetric(at(50), "p50-ms")
	b.ReportMetric(at(99), "p99-ms")
	b.ReportMetric(0, "ns/op") // meaningless here: one op is a whole series
}

// noop starts no process.
func noop(_ context.Context, spec process.Spec) (process.Exit, error) {
	if spec.Spawned != nil {
		if err := spec.Spawned(process.Identity{PID: 1}); err != nil {
			return process.Exit{}, err
		}
	}
	return process.Exit{}, nil
}

// BenchmarkRun measures the time from SendCommand until the client receives the last result.
// The "noop" case starts no process, and the "true" case runs the script "true" in /bin/sh.
// All agents and the voter share this machine.
func BenchmarkRun(b *testing.B) {
	for _, what := range []struct {
		name    string
		starter process.Starter
	}{{"noop", noop}, {"true", nil}} {
		for _, agents := range []int{1, 10, 100} {
			b.Run(fmt.Sprintf("%s/agents=%d", what.name, agents), func(b *testing.B) {
				quorum := min(3, agents)
				if quorum == 2 || agents < 3 {
					quorum = 1
				}
				f := startFleet(b, agents, quorum, what.starter)
				c, err := client.Open(b.Context(), f.Credential(), client.Options{})
				if err != nil {
					b.Fatal(err)
				}
				defer c.Close()
				// Warm up first. While 100 newly joined hosts discover each other, two cores cannot sustain a
				// 200 ms leader lease.
				for range 10 {
					run(b, c, agents)
				}
				const rounds = 20
				for b.Loop() {
					var took []time.Duration
					for range rounds {
						took = append(took, run(b, c, agents))
					}
					report(b, took)
				}
			})
		}
	}
}

// BenchmarkTree is BenchmarkRun for more hosts. It alternates direct and relayed delivery in
// one fleet, so that the two are comparable. One process does the handshakes of all agents.
// Starting 500 child processes at once exceeds the open file limit on many machines.
func BenchmarkTree(b *testing.B) {
	for _, what := range []struct {
		name    string
		starter process.Starter
		agents  []int
	}{{"noop", noop, []int{100, 200, 500}}, {"true", nil, []int{100, 200}}} {
		for _, agents := range what.agents {
			b.Run(fmt.Sprintf("%s/agents=%d", what.name, agents), func(b *testing.B) {
				f := startFleet(b, agents, 3, what.starter)
				c, err := client.Open(b.Context(), f.Credential(), client.Options{})
				if err != nil {
					b.Fatal(err)
				}
				defer c.Close()
				ways := []bool{true, false}
				took := map[bool][]time.Duration{}
				each := func(keep bool) {
					for _, direct := range ways {
						for _, n := range f.Nodes() {
							sim.Inspect(n).NoRelays.Store(direct)
						}
						if d := run(b, c, agents); keep {
							took[direct] = append(took[direct], d)
						}
					}
				}
				for range 5 { // see BenchmarkRun
					each(false)
				}
				for b.Loop() {
					for range 10 {
						each(true)
					}
				}
				for _, direct := range ways {
					slices.Sort(took[direct])
				}
				middle := func(direct bool) float64 {
					return float64(took[direct][len(took[direct])/2].Microseconds()) / 1000
				}
				b.ReportMetric(middle(true), "direct-ms")
				b.ReportMetric(middle(false), "tree-ms")
				b.ReportMetric(middle(false)/middle(true), "tree/direct")
				b.ReportMetric(0, "ns/op")
			})
		}
	}
}

// run sends "true" to all and waits for every answer.
func run(b *testing.B, c *client.Client, agents int) time.Duration {
	b.Helper()
	content, _, _ := document.Builtin("AWS-RunShellScript")
	start := time.Now()
	var sent ssm.SendCommandResult
	if err := c.Call(b.Context(), "SendCommand", ssm.SendCommandRequest{
		DocumentName: "AWS-RunShellScript", DocumentHash: fleet.Sum(content).String(), DocumentHashType: "Sha256",
		Targets:        []ssm.Target{{Key: "InstanceIds", Values: []string{"*"}}},
		Parameters:     map[string][]string{"commands": {"true"}},
		MaxConcurrency: "100%", MaxErrors: "100%",
	}, &sent); err != nil {
		b.Fatal(err)
	}
	var last fleet.CommandEvent
	var failed fleet.InvocationEvent
	if err := c.Watch(b.Context(), fleet.WatchCommandRequest{CommandId: fleet.CommandID(sent.Command.CommandId)}, func(e fleet.WatchEvent) error {
		if e.Command != nil {
			last = *e.Command
		}
		if e.Invocation != nil && e.Invocation.Final && e.Invocation.Status != "Success" {
			failed = *e.Invocation
		}
		return nil
	}); err != nil {
		b.Fatal(err)
	}
	if last.SuccessCount != agents {
		b.Fatalf("%d of %d succeeded; one of the others: %+v", last.SuccessCount, agents, failed)
	}
	return time.Since(start)
}

// BenchmarkProposals measures Raft log throughput: many callers propose the smallest entry on
// the leader, and wait until it is applied. It includes two fsyncs on every voter.
func BenchmarkProposals(b *testing.B) {
	for _, voters := range []int{1, 3} {
		b.Run(fmt.Sprintf("voters=%d", voters), func(b *testing.B) {
			f := startFleet(b, voters, voters, nil)
			// A new leader proposes nothing before it has compared clocks.
			for end := time.Now().Add(time.Minute); time.Now().Before(end); time.Sleep(100 * time.Millisecond) {
				if l := f.Leader(); l != nil && sim.Inspect(l).TryPropose(b.Context(), noopEntry()) == nil {
					break
				}
			}
			for _, callers := range []int{1, 16, 64, 256} {
				b.Run(fmt.Sprintf("callers=%d", callers), func(b *testing.B) {
					leader := f.Leader()
					if leader == nil {
						b.Fatal("no leader")
					}
					for b.Loop() {
						took := propose(b, leader, callers, max(400, 16*callers))
						report(b, took.each)
						b.ReportMetric(float64(len(took.each))/took.all.Seconds(), "proposals/s")
					}
				})
			}
		})
	}
}

// noopEntry returns an entry that changes nothing.
func noopEntry() *entry.Expire {
	return &entry.Expire{Stamp: time.Now().UnixNano(), Command: "00000000-0000-4000-8000-000000000000", Attempt: 1}
}

type proposed struct {
	each []time.Duration
	all  time.Duration
}

func propose(b *testing.B, leader *node.Node, callers, count int) proposed {
	b.Helper()
	each := make([][]time.Duration, callers)
	failures := make([]error, callers)
	start := time.Now()
	var wg sync.WaitGroup
	for i := range callers {
		wg.Go(func() {
			for range count / callers {
				begin := time.Now()
				if err := sim.Inspect(leader).TryPropose(b.Context(), noopEntry()); err != nil {
					failures[i] = err
					return
				}
				each[i] = append(each[i], time.Since(begin))
			}
		})
	}
	wg.Wait()
	all := time.Since(start)
	for _, err := range failures {
		if err != nil {
			b.Fatal(err)
		}
	}
	return proposed{each: slices.Concat(each...), all: all}
}

// BenchmarkJoin measures 200 new hosts requesting certificates from three voters at once. It
// excludes the peer discovery that follows.
func BenchmarkJoin(b *testing.B) {
	const hosts = 200
	f := startFleet(b, 3, 3, noop)
	c, err := client.Open(b.Context(), f.Credential(), client.Options{})
	if err != nil {
		b.Fatal(err)
	}
	defer c.Close()
	var took []time.Duration
	var all time.Duration
	for b.Loop() {
		token, err := f.Token(b.Context(), c, hosts)
		if err != nil {
			b.Fatal(err)
		}
		dir, each := b.TempDir(), make([]time.Duration, hosts)
		start := time.Now()
		var wg sync.WaitGroup
		for i := range hosts {
			wg.Go(func() {
				name := fmt.Sprintf("new%d-%03d", len(took)/hosts, i)
				if _, err := enrollment.Join(b.Context(), enrollment.JoinOptions{
					DataDir: filepath.Join(dir, name), Token: token, NodeName: name, Advertise: fmt.Sprintf("127.0.1.%d:7790", i+1), Now: time.Now,
				}); err != nil {
					b.Errorf("%s: %v", name, err)
				}
				each[i] = time.Since(start)
			})
		}
		wg.Wait()
		all = time.Since(start)
		took = append(took, each...)
	}
	report(b, took)
	b.ReportMetric(float64(all.Milliseconds()), "all-ms")
}
