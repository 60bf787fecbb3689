package quiet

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
	// hostsPerBeat is the fleet size that gets a heartbeat from every host in every interval. A
	// fleet of n times that size, from n = 2, excuses its hosts for n intervals.
	hostsPerBeat = 1000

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
	excused map[fleet.NodeID]*excuseRecord
}

// excuseRecord is the time for which a connection replaces the heartbeats of a host.
type excuseRecord struct {
	link  rpc.Link
	until time.Time
	woken bool
}

// NewVoter returns a Voter that has excused no hosts.
func NewVoter(cfg Config) *Voter { return &Voter{cfg: cfg, excused: map[fleet.NodeID]*excuseRecord{}} }

// Begin ends a host's excuse because its heartbeat has arrived. Call it before reading anything
// for the response. The caller then passes the complete response to finish, with whether the host
// was already up to date.
func (v *Voter) Begin(host fleet.NodeID, req *rpc.HeartbeatRequest) (finish func(resp *rpc.HeartbeatResponse, upToDate bool)) {
	v.mu.Lock()
	defer v.mu.Unlock()
	delete(v.excused, host)
	era := v.era

	return func(resp *rpc.HeartbeatResponse, upToDate bool) {
		intervals := v.cfg.Hosts() / cmp.Or(v.cfg.HostsPerBeat, hostsPerBeat)
		if !req.Regular || intervals < 2 {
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
			v.excused[host] = &excuseRecord{link: link, until: time.Now().Add(period + liveness.HeartbeatInterval)}
		}
	}
}

// Run wakes the excused hosts when there is news, and records that they are reachable.
func (v *Voter) Run(ctx context.Context) error {
	var news any
	next := map[rpc.Link]time.Time{}
	checked := time.Now()
	for sleep.For(ctx, newsEvery) {
		if now := v.news(); now != news {
			news = now
			for links := range slices.Chunk(v.recall(), wakeBatch) {
				for _, link := range links {
					link.Wake()
				}
				sleep.For(ctx, wakePause)
			}
		}

		if time.Since(checked) >= checkEvery {
			checked = time.Now()
			v.check(next)
		}
	}
	return nil
}

// news returns nil while the fleet is too small for excuses.
func (v *Voter) news() any {
	if v.cfg.Hosts() < 2*cmp.Or(v.cfg.HostsPerBeat, hostsPerBeat) {
		return nil
	}
	return v.cfg.News()
}

// recall ends all excuses at the hosts' next heartbeat, and returns the connections to wake.
func (v *Voter) recall() (links []rpc.Link) {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.era++
	due := time.Now().Add(liveness.HeartbeatInterval)
	for _, a := range v.excused {
		if !a.woken {
			a.woken = true
			links = append(links, a.link)
		}
		if due.Before(a.until) {
			a.until = due
		}
	}
	return links
}

// check records when each excused host was last reachable. It also checks the quiet connections
// of the hosts whose heartbeats go to other voters, which closes the dead ones. next has the time
// at which a check can learn something new, because each costs a system call.
func (v *Voter) check(next map[rpc.Link]time.Time) {
	began := time.Now()
	maps.DeleteFunc(next, func(_ rpc.Link, at time.Time) bool { return !began.Before(at) })
	for host, link := range v.cfg.RPC.QuietDownlinks() {
		if _, waiting := next[link]; waiting {
			continue
		}

		now := v.cfg.Now()
		silence, ok := link.Check()
		next[link] = began.Add(transport.KeepAliveIdle - silence)

		v.mu.Lock()
		record := v.excused[host]
		excused := record != nil && record.link == link && time.Now().Before(record.until)
		if ok && excused {
			v.cfg.Seen.Touch(host, now.Add(-silence-tick))
		}
		v.mu.Unlock()
	}

	v.mu.Lock()
	defer v.mu.Unlock()
	maps.DeleteFunc(v.excused, func(_ fleet.NodeID, a *excuseRecord) bool { return began.After(a.until) })
}
