package quiet

// In a large fleet, a voter "excuses" a host from sending unchanged heartbeats for a few
// intervals. Meanwhile TCP keepalive on the host's connection shows that it is reachable, and the
// voter copies that into its presence table.
//
// Hosts also learn of changes in the fleet ("news") from the responses to their heartbeats. So
// when there is news, the voter wakes the excused hosts, which makes them send a heartbeat.

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/sleep"
	"fleet/node/peer/presence"
	"fleet/node/peer/rpc"
	"fleet/node/spec/liveness"
	"fleet/node/transport"
)

const (
	// A fleet of n times hostsPerBeat hosts excuses them for n heartbeat intervals, so that the
	// rate of heartbeats stays about the same. Below minIntervals, an excuse would save nothing.
	hostsPerBeat = 1000
	minIntervals = 2

	// newsEvery is the interval between calls of Config.News.
	newsEvery = time.Second

	// checkEvery is the interval between checks of the connections. With transport.KeepAliveIdle, a
	// reachable host was last seen about as recently as with heartbeats.
	checkEvery = 5 * time.Second

	// tick is the resolution of the kernel's timestamps. Rounding down by it keeps a sign of life
	// older than any heartbeat that follows.
	tick = 10 * time.Millisecond

	// Hosts are woken in batches, to leave CPU time for Raft.
	wakeBatch = 100
	wakePause = 20 * time.Millisecond
)

// Config holds a Voter's dependencies.
type Config struct {
	RPC  *rpc.Client
	Seen *presence.Table
	Now  func() time.Time

	// Hosts returns the size of the fleet, or 0 if hosts must not be excused.
	Hosts func() int

	// News returns a comparable value that changes when all hosts need a new heartbeat response.
	News func() any

	HostsPerBeat int // overrides hostsPerBeat, for tests
}

// Voter is the part of a voter that excuses hosts from heartbeats, and watches them meanwhile.
type Voter struct {
	cfg Config

	mu      sync.Mutex // guards the fields below
	era     uint64     // counts the changes of Config.News
	excused map[fleet.NodeID]excuseRecord
}

// excuseRecord is the time for which a connection replaces the heartbeats of a host.
type excuseRecord struct {
	link  rpc.Link
	until time.Time
	woken bool
}

// NewVoter returns a Voter that has excused no hosts.
func NewVoter(cfg Config) *Voter { return &Voter{cfg: cfg, excused: map[fleet.NodeID]excuseRecord{}} }

// Begin ends a host's excuse because its heartbeat has arrived. Call it before reading anything
// for the response. The caller then passes the complete response to finish, with whether the host
// was already up to date.
func (v *Voter) Begin(host fleet.NodeID, req *rpc.HeartbeatRequest) (finish func(resp *rpc.HeartbeatResponse, upToDate bool)) {
	v.mu.Lock()
	defer v.mu.Unlock()
	delete(v.excused, host)
	era := v.era

	return func(resp *rpc.HeartbeatResponse, upToDate bool) {
		intervals := v.excusedIntervals()
		if !req.Regular || intervals < minIntervals {
			return
		}
		link := v.cfg.RPC.Downlink(host)
		if _, watchable := link.Check(); !watchable {
			return
		}

		period := min(time.Duration(intervals)*liveness.HeartbeatInterval, rpc.MaxQuiet)
		v.mu.Lock()
		defer v.mu.Unlock()
		resp.Quiet = uint32(period / time.Second)

		// If the era has changed since Begin, the response may lack the latest news.
		resp.Excused = upToDate && link.Quiet() && era == v.era
		if resp.Excused {
			v.excused[host] = excuseRecord{link: link, until: time.Now().Add(period + liveness.HeartbeatInterval)}
		}
	}
}

// excusedIntervals returns for how many heartbeat intervals a fleet of this size excuses a host.
func (v *Voter) excusedIntervals() int {
	return v.cfg.Hosts() / cmp.Or(v.cfg.HostsPerBeat, hostsPerBeat)
}

// Run wakes the excused hosts when there is news, and records that they are reachable.
func (v *Voter) Run(ctx context.Context) error {
	var lastNews any
	lastCheck := time.Now()
	for sleep.For(ctx, newsEvery) {
		if news := v.news(); news != lastNews {
			lastNews = news
			wakeInBatches(ctx, v.endAllExcuses())
		}

		if time.Since(lastCheck) >= checkEvery {
			lastCheck = time.Now()
			v.recordReachable()
		}
	}
	return nil
}

func wakeInBatches(ctx context.Context, links []rpc.Link) {
	for batch := range slices.Chunk(links, wakeBatch) {
		for _, link := range batch {
			link.Wake()
		}
		sleep.For(ctx, wakePause)
	}
}

// news returns nil while the fleet is too small for excuses.
func (v *Voter) news() any {
	if v.excusedIntervals() < minIntervals {
		return nil
	}
	return v.cfg.News()
}

// endAllExcuses ends all excuses at the hosts' next heartbeat, and returns the connections to wake.
func (v *Voter) endAllExcuses() (links []rpc.Link) {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.era++

	nextHeartbeat := time.Now().Add(liveness.HeartbeatInterval)
	for host, record := range v.excused {
		if !record.woken {
			record.woken = true
			links = append(links, record.link)
		}
		if nextHeartbeat.Before(record.until) {
			record.until = nextHeartbeat
		}
		v.excused[host] = record
	}
	return links
}

// recordReachable records when each excused host was last reachable, and drops expired excuses.
// It also checks the quiet connections of hosts whose heartbeats go to other voters, because
// Link.Check closes the dead ones.
//
// Each check costs a system call, and learns nothing new until the kernel has sent another
// keepalive probe.
func (v *Voter) recordReachable() {
	began := time.Now()
	for host, link := range v.cfg.RPC.QuietDownlinks() {
		if began.Sub(link.Acknowledged()) < transport.KeepAliveIdle {
			continue
		}

		now := v.cfg.Now()
		silence, ok := link.Check()

		v.mu.Lock()
		record := v.excused[host]
		excused := record.link == link && time.Now().Before(record.until)
		if ok && excused {
			v.cfg.Seen.Touch(host, now.Add(-silence-tick))
		}
		v.mu.Unlock()
	}

	v.mu.Lock()
	defer v.mu.Unlock()
	maps.DeleteFunc(v.excused, func(_ fleet.NodeID, record excuseRecord) bool { return began.After(record.until) })
}
