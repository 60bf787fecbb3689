package loopback

import (
	"fmt"
	"syscall"
	"testing"
	"time"

	"fleet/node"
	"fleet/node/api/client"
	"fleet/node/devfleet"
	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/sim"
)

// startWithWindows starts three voters with production timing, and stores the given number of
// windows. It calls schedule only after the fleet is up.
func startWithWindows(b *testing.B, windows int, schedule func() string) (*devfleet.Fleet, *client.Client) {
	b.Helper()
	f := startFleet(b, devfleet.Options{Nodes: 3, Quorum: 3, Starter: noop, Timing: &node.Timing{}})
	c := openAdmin(b, f)
	_, err := c.Define(b.Context(), fleet.WindowType, sim.ManyWindows(b, windows, schedule()))
	testcheck.NoError(b, err)
	return f, c
}

// weekly returns a schedule that is next due in a few days.
func weekly() string {
	return fmt.Sprintf("cron(0 2 ? * %d *)", time.Now().AddDate(0, 0, 3).Weekday()+1)
}

func processCPU(b *testing.B) time.Duration {
	b.Helper()
	var usage syscall.Rusage
	testcheck.NoError(b, syscall.Getrusage(syscall.RUSAGE_SELF, &usage))
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
}

// BenchmarkIdleWindows measures an idle minute. Each voter is asked for its status every
// 15 seconds, as by a metrics scraper. With 500 windows, each also checks them all once in 17 minutes,
// which a single minute does not include; BenchmarkWindowReads reports that cost as first-cpu-ms.
func BenchmarkIdleWindows(b *testing.B) {
	for _, windows := range []int{0, 500} {
		b.Run(fmt.Sprint("windows=", windows), func(b *testing.B) {
			f, _ := startWithWindows(b, windows, weekly)
			scrape := func() {
				for _, n := range f.Nodes() {
					n.LocalStatus()
				}
				time.Sleep(15 * time.Second)
			}
			scrape() // the first one is not measured

			fsm := sim.Inspect(f.Nodes()[0]).StateMachine()
			cpu, index := processCPU(b), fsm.Applied()
			for b.Loop() {
				for range 4 {
					scrape()
				}
			}

			b.ReportMetric((processCPU(b)-cpu).Seconds()*1000/3/b.Elapsed().Seconds(), "cpu-ms/s/voter")
			b.ReportMetric(float64(fsm.Applied()-index)/float64(b.N), "entries/min")
			b.ReportMetric(0, "ns/op")
		})
	}
}

// BenchmarkWindowReads measures one request; DescribeWindows returns its first page of 200.
func BenchmarkWindowReads(b *testing.B) {
	for _, windows := range []int{0, 500} {
		b.Run(fmt.Sprint("windows=", windows), func(b *testing.B) {
			_, c := startWithWindows(b, windows, weekly)
			for _, operation := range []string{"GetStatus", "DescribeWindows"} {
				b.Run(operation, func(b *testing.B) {
					call := func() {
						testcheck.NoError(b, c.Call(b.Context(), operation, struct{}{}, nil))
					}

					start := processCPU(b)
					call()
					first := processCPU(b)
					for b.Loop() {
						call()
					}

					b.ReportMetric((first-start).Seconds()*1000, "first-cpu-ms")
					b.ReportMetric((processCPU(b)-first).Seconds()*1000/float64(b.N), "cpu-ms/op")
				})
			}
		})
	}
}

// BenchmarkWindowsDueTogether has 500 windows due at once, each with two tasks for three hosts.
func BenchmarkWindowsDueTogether(b *testing.B) {
	const windows = 500
	for b.Loop() {
		var due time.Time
		f, _ := startWithWindows(b, windows, func() string {
			due = time.Now().Add(10 * time.Second).Truncate(time.Second)
			return due.UTC().Format("at(2006-01-02T15:04:05)")
		})
		time.Sleep(time.Until(due))

		fsm := sim.Inspect(f.Nodes()[0]).StateMachine()
		cpu, index := processCPU(b), fsm.Applied()
		for len(fsm.Store().Executions()) < windows || len(fsm.Store().OpenExecutions()) > 0 {
			time.Sleep(time.Second)
			if time.Since(due) > 10*time.Minute {
				b.Fatalf("after ten minutes, %d runs have started and %d are open; want %d and 0",
					len(fsm.Store().Executions()), len(fsm.Store().OpenExecutions()), windows)
			}
		}

		var started, ended int64 // the latest of each
		for _, e := range fsm.Store().Executions() {
			if e.Status != fleet.ExecutionSuccess {
				b.Fatalf("a run is %s, want Success: %+v", e.Status, e.Execution)
			}
			started, ended = max(started, e.Started), max(ended, e.Ended)
		}

		b.ReportMetric(time.Unix(0, started).Sub(due).Seconds(), "last-start-s")
		b.ReportMetric(time.Unix(0, ended).Sub(due).Seconds(), "last-end-s")
		b.ReportMetric((processCPU(b) - cpu).Seconds(), "cpu-s")
		b.ReportMetric(float64(fsm.Applied()-index), "entries")
	}
	b.ReportMetric(0, "ns/op")
}
