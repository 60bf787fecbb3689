package loopback

import (
	"errors"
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
	"fleet/node/lib/testcheck"
	"fleet/node/sim"
	"fleet/node/ssm"
	"fleet/node/system/process"
	"fleet/raftfsm/entry"
)

// startBenchFleet starts hosts that pay for formatting their logs, as real ones do.
func startBenchFleet(b *testing.B, nodes, quorum int, starter process.Starter) *devfleet.Fleet {
	b.Helper()
	logger := slog.New(slog.NewTextHandler(io.Discard, nil))
	return startFleet(b, devfleet.Options{Nodes: nodes, Quorum: quorum, Starter: starter, Logger: logger})
}

// percentile returns a percentile of the durations, in milliseconds.
func percentile(took []time.Duration, p int) float64 {
	sorted := slices.Sorted(slices.Values(took))
	at := min(len(sorted)-1, len(sorted)*p/100)
	return float64(sorted[at].Microseconds()) / 1000
}

// report reports the median and 99th percentile of the durations.
func report(b *testing.B, took []time.Duration) {
	b.ReportMetric(percentile(took, 50), "p50-ms")
	b.ReportMetric(percentile(took, 99), "p99-ms")
	b.ReportMetric(0, "ns/op") // meaningless here: one op is a whole series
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
				quorum := 3
				if agents < 3 {
					quorum = 1
				}
				f := startBenchFleet(b, agents, quorum, what.starter)
				c := openAdmin(b, f)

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
				f := startBenchFleet(b, agents, 3, what.starter)
				c := openAdmin(b, f)
				runBothWays := func() (direct, relayed time.Duration) {
					setNoRelays(f, true)
					direct = run(b, c, agents)
					setNoRelays(f, false)
					return direct, run(b, c, agents)
				}

				for range 5 { // warm up; see BenchmarkRun
					runBothWays()
				}

				var direct, relayed []time.Duration
				for b.Loop() {
					for range 10 {
						d, r := runBothWays()
						direct, relayed = append(direct, d), append(relayed, r)
					}
				}

				directMedian, relayedMedian := percentile(direct, 50), percentile(relayed, 50)
				b.ReportMetric(directMedian, "direct-ms")
				b.ReportMetric(relayedMedian, "tree-ms")
				b.ReportMetric(relayedMedian/directMedian, "tree/direct")
				b.ReportMetric(0, "ns/op")
			})
		}
	}
}

func setNoRelays(f *devfleet.Fleet, noRelays bool) {
	for _, n := range f.Nodes() {
		sim.Inspect(n).NoRelays.Store(noRelays)
	}
}

// run sends "true" to all and waits for every answer.
func run(b *testing.B, c *client.Client, agents int) time.Duration {
	b.Helper()
	content, _, _ := document.Builtin("AWS-RunShellScript")
	start := time.Now()
	var sent ssm.SendCommandResult
	err := c.Call(b.Context(), "SendCommand", ssm.SendCommandRequest{
		DocumentName: "AWS-RunShellScript", DocumentHash: fleet.Sum(content).String(), DocumentHashType: "Sha256",
		Targets:        []ssm.Target{{Key: "InstanceIds", Values: []string{"*"}}},
		Parameters:     map[string][]string{"commands": {"true"}},
		MaxConcurrency: "100%", MaxErrors: "100%",
	}, &sent)
	testcheck.NoError(b, err)

	var last fleet.CommandEvent
	var failed fleet.InvocationEvent
	watch := fleet.WatchCommandRequest{CommandId: fleet.CommandID(sent.Command.CommandId)}
	err = c.Watch(b.Context(), watch, func(e fleet.WatchEvent) error {
		if e.Command != nil {
			last = *e.Command
		}
		if e.Invocation != nil && e.Invocation.Final && e.Invocation.Status != "Success" {
			failed = *e.Invocation
		}
		return nil
	})
	testcheck.NoError(b, err)

	if last.SuccessCount != agents {
		b.Fatalf("%d hosts succeeded, want %d; one of the others: %+v", last.SuccessCount, agents, failed)
	}
	return time.Since(start)
}

// BenchmarkProposals measures Raft log throughput: many callers propose the smallest entry on
// the leader, and wait until it is applied. It includes two fsyncs on every voter.
func BenchmarkProposals(b *testing.B) {
	for _, voters := range []int{1, 3} {
		b.Run(fmt.Sprintf("voters=%d", voters), func(b *testing.B) {
			f := startBenchFleet(b, voters, voters, nil)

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
						b.Fatal("the fleet has no leader, want one")
					}
					for b.Loop() {
						each, all := propose(b, leader, callers, max(400, 16*callers))
						report(b, each)
						b.ReportMetric(float64(len(each))/all.Seconds(), "proposals/s")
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

// propose divides count proposals among concurrent callers. It returns the time of each, and of all together.
func propose(b *testing.B, leader *node.Node, callers, count int) (each []time.Duration, all time.Duration) {
	b.Helper()
	byCaller := make([][]time.Duration, callers)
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
				byCaller[i] = append(byCaller[i], time.Since(begin))
			}
		})
	}
	wg.Wait()
	all = time.Since(start)

	testcheck.NoError(b, errors.Join(failures...))
	return slices.Concat(byCaller...), all
}

// BenchmarkJoin measures 200 new hosts requesting certificates from three voters at once. It
// excludes the peer discovery that follows.
func BenchmarkJoin(b *testing.B) {
	const hosts = 200
	f := startBenchFleet(b, 3, 3, noop)
	c := openAdmin(b, f)

	var took []time.Duration
	var all time.Duration
	for b.Loop() {
		token, err := f.Token(b.Context(), c, hosts)
		testcheck.NoError(b, err)
		dir, each := b.TempDir(), make([]time.Duration, hosts)

		start := time.Now()
		var wg sync.WaitGroup
		for i := range hosts {
			wg.Go(func() {
				name := fmt.Sprintf("new%d-%03d", len(took)/hosts, i)
				_, err := enrollment.Join(b.Context(), enrollment.JoinOptions{
					DataDir: filepath.Join(dir, name), Token: token, NodeName: name,
					Advertise: fmt.Sprintf("127.0.1.%d:7790", i+1), Now: time.Now,
				})
				if err != nil {
					b.Errorf("%s cannot join: %v", name, err)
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
