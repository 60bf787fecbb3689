package gossip

import (
	"fmt"
	"net"
	"os"
	"runtime"
	"sync/atomic"
	"syscall"
	"testing"
	"text/tabwriter"
	"time"

	"github.com/hashicorp/memberlist"

	"fleet/node/identity"
	"fleet/node/lib/testcheck"
)

// BenchmarkLargeRing prints the table of docs/internals/scale.md. Run it with -benchtime 1x.
func BenchmarkLargeRing(b *testing.B) {
	var names []string
	cells := map[string]string{}
	for _, n := range []int{1000, 10_000, 50_000} {
		b.Run(fmt.Sprint(n), func(b *testing.B) {
			measureRing(b, n, func(name, format string, value float64) {
				if cells[name] == "" {
					names = append(names, name)
				}
				cells[name] += "\t" + fmt.Sprintf(format, value)
			})
		})
	}
	w := tabwriter.NewWriter(os.Stdout, 0, 0, 2, ' ', 0)
	for _, name := range names {
		fmt.Fprintln(w, name+cells[name])
	}
	testcheck.NoError(b, w.Flush())
}

func measureRing(b *testing.B, n int, report func(name, format string, value float64)) {
	s := newRealTimeSim(b)
	m := newModel(s, n)
	seed, _ := startQuiet(s, 1, n, 0)
	s.populate(seed, 3, n)
	join := func(r *Ring) {
		_, err := r.Join(b.Context(), []Seed{seedOf(1)})
		testcheck.NoError(b, err)
	}
	report("members", "%.0f", m.n)

	before := heapMiB()
	drained, socket := startQuiet(s, 2, n, time.Millisecond)
	join(drained)
	close(socket.open) // unblock only now, because the retransmit count depends on the number of members
	for last := int64(-1); last != socket.sent.Load(); time.Sleep(300 * time.Millisecond) {
		last = socket.sent.Load()
	}
	report("heap, idle", "%.1f MiB", heapMiB()-before)
	testcheck.NoError(b, drained.Close())

	before = heapMiB()
	r, _ := startQuiet(s, 3, n, 0)
	first := cpuMillis(b, 1, func() { join(r) })
	if r.Alive() != n {
		b.Fatalf("%d members, want %d", r.Alive(), n)
	}
	report("heap, just after joining", "%.1f MiB", heapMiB()-before)
	report("first join, CPU of both hosts", "%.0f ms", first)
	report("announcements after joining", "%.1f KB", float64(socket.sent.Load())/1e3)

	streamed := s.net.Stats().StreamBytes
	report("state exchange, CPU of both hosts", "%.0f ms", cpuMillis(b, 1, func() {
		join(r)
		eventually(b, time.Minute, "the seed has merged the state", func() bool {
			seed.port.mu.Lock()
			defer seed.port.mu.Unlock()
			return seed.port.inboundCount == 0
		})
	}))
	report("state exchange, each way", "%.2f MB", float64(s.net.Stats().StreamBytes-streamed)/2e6)
	seeds := make([]Seed, n)
	for i := range seeds {
		seeds[i] = seedOf(i + 1)
	}
	report("Recheck, CPU", "%.1f ms", cpuMillis(b, 10, r.Recheck))
	report("rejoin and self-check, CPU", "%.1f ms", cpuMillis(b, 10, func() { r.missing(seeds); r.members.sample(checkAsks) }))
	report("Members, CPU", "%.1f ms", cpuMillis(b, 10, func() { r.Members() }))

	announced, exchanged := m.massStart()
	each, rate := m.forwarding()
	report("model: exchange interval", "%.0f min", exchangeInterval(m.PushPullInterval, n).Minutes())
	report("model: idle traffic", "%.1f KB/s", m.idle()/1e3)
	report("model: a change reaches all", "%.1f s", m.spread())
	report("model: all detect a failure", "%.0f s", m.detection())
	report("model: announcements in a mass start", "%.2f MB", announced/1e6)
	report("model: state exchanges in a mass start", "%.2f MB", exchanged/1e6)
	report("model: forwarding one change", "%.1f KB", each/1e3)
	report("model: changes that gossip can carry", "%.1f/s", rate/each)
}

// startQuiet starts host i's ring, sized for n members. Probing is disabled, because synthetic
// members would not respond. The ring gossips at the given interval (never if zero), and its
// packets are counted instead of sent.
func startQuiet(s *sim, i, n int, gossip time.Duration) (*Ring, *countingSocket) {
	cfg := s.config(i)
	socket, records := &countingSocket{PacketConn: cfg.Packet, open: make(chan struct{})}, new(identity.SignedRecords)
	cfg.Packet, cfg.MaxMembers = socket, max(n, DefaultMaxMembers)
	cfg.Verify = func(raw []byte) (identity.NodeRecord, error) { return records.Verify(raw, s.trust, time.Now()) }
	return s.startWith(cfg, func(_ *Ring, c *memberlist.Config) {
		c.ProbeInterval, c.PushPullInterval, c.GossipInterval, c.GossipNodes = 0, 0, gossip, 30
	}), socket
}

type countingSocket struct {
	net.PacketConn
	open chan struct{} // writes wait until the benchmark closes it
	sent atomic.Int64
}

func (c *countingSocket) WriteTo(b []byte, _ net.Addr) (int, error) {
	<-c.open
	c.sent.Add(int64(len(b)))
	return len(b), nil
}

func heapMiB() float64 {
	runtime.GC()
	runtime.GC() // empties the pools
	var stats runtime.MemStats
	runtime.ReadMemStats(&stats)
	return float64(stats.HeapAlloc) / (1 << 20)
}

// cpuMillis is the mean CPU time of the process during a call of f.
func cpuMillis(b *testing.B, rounds int, f func()) float64 {
	used := func() int64 {
		var u syscall.Rusage
		testcheck.NoError(b, syscall.Getrusage(syscall.RUSAGE_SELF, &u))
		return u.Utime.Nano() + u.Stime.Nano()
	}
	runtime.GC()
	before := used()
	for range rounds {
		f()
	}
	return float64(used()-before) / 1e6 / float64(rounds)
}
