// Package votersearch rediscovers the voters after their addresses, or this host's, have changed. A
// host that cannot reach the quorum asks any other host for the voters' addresses at the join
// endpoint. A voter also announces its own node record there, so voters that have all moved find
// each other through any host that has not. Non-voters announce nothing: they connect to the
// voters, which call back.
//
// The join endpoint is the part of a host's port that accepts callers without a certificate. A node
// record is a signed statement of a host's ID and address, and its epoch is the time of signing.
package votersearch

import (
	"context"
	"log/slog"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"fleet/node/agent/addressbook"
	"fleet/node/agent/fleetview"
	"fleet/node/agent/hostcert"
	"fleet/node/agent/raftmember"
	"fleet/node/agent/self"
	"fleet/node/agent/trustexchange"
	"fleet/node/agent/truststore"
	"fleet/node/cluster/enrollment"
	"fleet/node/cluster/roster"
	"fleet/node/fleet"
	"fleet/node/lib/sleep"
	"fleet/node/peer/presence"
	"fleet/node/transport"
)

// Config lists what a Search needs.
type Config struct {
	Self        *self.Host
	View        *fleetview.View
	Member      raftmember.Current
	Addresses   *addressbook.Book
	Trust       *truststore.Store
	Credentials *hostcert.Credentials
	Exchange    *trustexchange.Exchange
	Transport   *transport.Transport
	Beats       *presence.Beats
	Heard       *roster.Voters // the outcome of the heartbeats to each voter
	Now         func() time.Time
	Logger      *slog.Logger
}

// Search finds voters that have moved.
type Search struct {
	cfg Config
}

// New returns a Search.
func New(cfg Config) *Search {
	return &Search{cfg: cfg}
}

const (
	seekEvery      = 2 * time.Second // initial backoff; doubles up to seekMaxBackoff
	seekMaxBackoff = 30 * time.Second
	seekTimeout    = 10 * time.Second // per round

	seekConcurrency = 16
	announceHosts   = 64 // number of hosts that a voter notifies after its address changes
	seekWaves       = 3  // the known addresses, then two levels of referrals

	// announceInterval is how often voters exchange addresses even when connected. This is the
	// only way for each to learn all addresses of the others, which IPv4-only and IPv6-only hosts
	// need. Hosts that have moved and lost contact are notified too; see isStranded.
	announceInterval = time.Minute
)

// hostSample selects the non-voters that one round contacts, in addition to the voters.
type hostSample struct {
	size         int
	strandedOnly bool // see isStranded
}

// Run searches for the voters while the quorum is unreachable, and immediately after this
// host's address changes. A quorum member also runs a round every announceInterval.
func (vs *Search) Run(ctx context.Context) error {
	backoff := sleep.Backoff{First: 2 * seekEvery, Max: seekMaxBackoff} // while the quorum is out of reach
	pause := seekEvery
	var lastRound time.Time
	for {
		changed := vs.cfg.Trust.TrustChanged()

		// Each case either chooses the hosts for a round, or skips the round.
		var sample hostSample
		jitteredPause := pause/2 + rand.N(pause)
		select {
		case <-ctx.Done():
			return nil
		case <-vs.cfg.Self.InFleet().Done():
			return nil
		case <-vs.cfg.Addresses.SeekRequests():
			pause = seekEvery
			backoff.Reset()
			sample = hostSample{size: announceHosts}
		case <-changed:
			lastRound = time.Time{} // there may be new voters, so an announcement is due
			continue
		case <-time.After(jitteredPause):
			switch {
			case !vs.reachesQuorum():
				pause = backoff.Next()
				sample = hostSample{size: trustexchange.AskHosts}
			case vs.announcementDue(lastRound):
				pause = seekEvery
				backoff.Reset()
				sample = hostSample{size: seekConcurrency, strandedOnly: true}
			default:
				pause = seekEvery
				backoff.Reset()
				continue
			}
		}

		vs.seek(ctx, sample)
		lastRound = time.Now()
	}
}

// announcementDue reports whether this host is a quorum member whose periodic round is due.
func (vs *Search) announcementDue(lastRound time.Time) bool {
	return vs.cfg.Member() != nil && time.Since(lastRound) >= announceInterval
}

// reachesQuorum reports whether no search is needed: a quorum member has a leader, and any
// other host reaches enough voters to establish fleet time.
func (vs *Search) reachesQuorum() bool {
	if m := vs.cfg.Member(); m != nil {
		return m.Raft.Leader() != ""
	}
	return vs.cfg.Heard.Answering(vs.cfg.Self.Voters()) >= vs.cfg.Self.Trust().K
}

// seek queries all known voter addresses, the addresses supplied by a user, and a sample of
// other hosts, and then follows their referrals.
func (vs *Search) seek(ctx context.Context, sample hostSample) {
	ctx, cancel := context.WithTimeout(ctx, seekTimeout)
	defer cancel()

	vs.cfg.Addresses.ReadPeers()
	next := vs.firstWave(sample)
	asked := map[string]bool{vs.cfg.Addresses.Address(): true}
	for range seekWaves {
		var wave []string
		for _, addr := range next {
			if !asked[addr] {
				asked[addr] = true
				wave = append(wave, addr)
			}
		}
		next = vs.visitAll(ctx, wave)
	}

	if err := vs.cfg.Addresses.SavePeers(); err != nil {
		vs.cfg.Logger.Warn("cannot save the voters' addresses", "err", err)
	}
}

// firstWave returns the addresses at which a search starts, including those of a random sample
// of non-voters.
func (vs *Search) firstWave(sample hostSample) []string {
	voters := vs.cfg.Self.Voters()
	var addrs []string
	for _, id := range voters {
		if id != vs.cfg.Self.ID() {
			addrs = append(addrs, vs.cfg.Addresses.Of(id)...)
		}
	}
	userSupplied := vs.cfg.Addresses.Places.Of(roster.UnknownHost)
	addrs = append(addrs, userSupplied...)

	for _, id := range vs.sampleNonVoters(sample, voters) {
		addrs = append(addrs, vs.cfg.Addresses.Of(id)...)
	}
	return addrs
}

// sampleNonVoters returns up to sample.size random hosts, other than this one and the voters.
func (vs *Search) sampleNonVoters(sample hostSample, voters []fleet.NodeID) []fleet.NodeID {
	var hosts []fleet.NodeID
	for _, id := range vs.cfg.Addresses.Others() {
		if slices.Contains(voters, id) {
			continue
		}
		if !sample.strandedOnly || vs.isStranded(id) {
			hosts = append(hosts, id)
		}
	}

	rand.Shuffle(len(hosts), func(i, j int) { hosts[i], hosts[j] = hosts[j], hosts[i] })
	return hosts[:min(sample.size, len(hosts))]
}

// isStranded reports whether a host has moved and cannot find the voters: it responded at an
// address that is not in the registry, and it sends no heartbeats.
func (vs *Search) isStranded(id fleet.NodeID) bool {
	addrs := vs.cfg.Addresses.Places.Of(id) // most recent first
	moved := len(addrs) > 0 && addrs[0] != vs.cfg.View.RegisteredAddress(id)
	return moved && !vs.cfg.View.Live(vs.cfg.View.Heard(id))
}

// visitAll queries addrs concurrently and returns the addresses that they refer to.
func (vs *Search) visitAll(ctx context.Context, addrs []string) []string {
	var mu sync.Mutex // guards named
	var named []string
	var wg sync.WaitGroup
	slots := make(chan struct{}, seekConcurrency)
	for _, addr := range addrs {
		slots <- struct{}{}
		wg.Go(func() {
			defer func() { <-slots }()
			peers := vs.visit(ctx, addr)
			mu.Lock()
			defer mu.Unlock()
			for _, p := range peers {
				named = append(named, p.Address)
			}
		})
	}

	wg.Wait()
	return named
}

// visit asks the host at addr for the voters' addresses. It records the responder's own
// addresses, and returns those of other hosts as candidates to try.
func (vs *Search) visit(ctx context.Context, addr string) []enrollment.Peer {
	responder, peers, err := enrollment.Visit(ctx, vs.cfg.Exchange.VisitOptions(addr))
	if err != nil {
		vs.cfg.Logger.Debug("no fleet host responds at this address", "addr", addr, "err", err)
		vs.cfg.Addresses.Places.Missed(addr)
		return nil
	}
	if responder.Node == vs.cfg.Self.ID() {
		return nil
	}

	// Put moves an address to the front of the dial order. Going backward keeps the responder's own
	// order, and the address that has just worked ends up ahead of them all.
	for _, p := range slices.Backward(peers) {
		if p.Node == responder.Node {
			vs.cfg.Addresses.Places.Put(responder.Node, p.Address)
		}
	}
	isNew := vs.cfg.Addresses.Places.Put(responder.Node, addr)
	if isNew && slices.Contains(vs.cfg.Self.Voters(), responder.Node) {
		vs.cfg.Logger.Info("found a voter at a new address", "peer", responder.Node, "addr", addr)
		vs.cfg.Beats.Kick()
	}

	return slices.DeleteFunc(peers, func(p enrollment.Peer) bool { return p.Node == responder.Node || p.Node == vs.cfg.Self.ID() })
}
