// Package inboundprobe makes the leader probe which hosts accept inbound connections. Normal traffic
// would not reveal this, because the leader prefers the connections that hosts open. Operators
// see which hosts are outbound-only (they can run commands but cannot vote). Each host learns
// its result too, so that it stays out of gossip if it cannot answer probes.
//
// A host is probed when this voter becomes leader or first sees it, and then about every 15
// minutes. In a large fleet the interval is longer, so that the leader makes about two handshakes
// per second. A failed probe is retried soon, because a single failure is inconclusive. A host
// that a relay failed to reach is also probed soon.
package inboundprobe

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/sleep"
	"fleet/node/peer/presence"
	"fleet/node/peer/rpc"
	"fleet/raftfsm/state"
)

const (
	probeInterval       = 15 * time.Minute
	intervalPerHost     = 500 * time.Millisecond // replaces probeInterval if the total is longer
	retryInterval       = 20 * time.Second       // after the first failure
	failedInterval      = 5 * time.Minute        // after repeated failures
	probeSpacing        = 20 * time.Millisecond
	maxConcurrentProbes = 8
	scanInterval        = 5 * time.Second

	busyFrom = 512 // unfinished targets of commands from which probes slow down
)

// Host is the quorum member that sends the probes.
type Host interface {
	ID() fleet.NodeID
	Store() *state.Store
	QuorumRPC() *rpc.Client
	Heard(node fleet.NodeID) presence.Seen // the last heartbeat that this host received
	Live(seen presence.Seen) bool          // whether the heartbeat is recent
	Log(component string) *slog.Logger
}

// Prober is the component of a quorum member that probes hosts.
type Prober struct{ host Host }

// New returns a Prober for host.
func New(host Host) *Prober { return &Prober{host} }

// Run blocks until ctx is done. Only the leader probes; see Lead.
func (p *Prober) Run(ctx context.Context) error {
	<-ctx.Done()
	return nil
}

// Lead dials hosts until ctx is done.
func (p *Prober) Lead(ctx context.Context) {
	var dials sync.WaitGroup
	defer dials.Wait()
	slots := make(chan struct{}, maxConcurrentProbes)
	for {
		rows := p.host.Store().Nodes()
		for _, row := range rows {
			if !p.due(row.ID, max(probeInterval, time.Duration(len(rows))*intervalPerHost)) {
				continue
			}
			select {
			case slots <- struct{}{}:
			case <-ctx.Done():
				return
			}
			dials.Go(func() {
				defer func() { <-slots }()
				if err := p.host.QuorumRPC().Probe(ctx, row.ID); err != nil {
					p.host.Log("reach").Debug("cannot dial host", "peer", row.ID, "err", err)
				}
			})
			if !sleep.For(ctx, spacing(p.host.Store().OpenCommands())) {
				return
			}
		}

		// A scan reads every host, so a large fleet is scanned less often.
		const pausePerHost = 3 * time.Millisecond
		if !sleep.For(ctx, max(scanInterval, time.Duration(len(rows))*pausePerHost)) {
			return
		}
	}
}

// spacing returns the pause after a probe, given the open commands. A new leader has all hosts to
// probe, and those handshakes must not compete with a large command.
func spacing(open []*fleet.Command) time.Duration {
	unfinished := 0
	for _, c := range open {
		unfinished += c.Unfinished()
	}
	if unfinished >= busyFrom {
		return intervalPerHost
	}
	return probeSpacing
}

// due reports whether a host is online and due for a probe.
func (p *Prober) due(id fleet.NodeID, interval time.Duration) bool {
	if id == p.host.ID() {
		return false
	}
	reach := p.host.QuorumRPC().Reach(id)
	if !reach.Reverse && !p.host.Live(p.host.Heard(id)) {
		return false // the host appears to be offline
	}

	// Shorten the interval by up to a quarter, by a fraction that is fixed for each host, so that
	// probes spread out over time.
	hashByte := fleet.Sum([]byte(id))[0]
	jitter := interval / 4 * time.Duration(hashByte) / 256
	wait := interval - jitter
	switch {
	case reach.Dialled.IsZero():
		return true
	case reach.Fails == 1:
		wait = retryInterval
	case reach.Fails > 1:
		wait = failedInterval
	}
	return time.Since(reach.Dialled) >= wait
}

// Of returns how this quorum member can reach a host.
func (p *Prober) Of(id fleet.NodeID) presence.Reach {
	r := p.host.QuorumRPC().Reach(id)
	reach := presence.Reach{Reverse: r.Reverse}
	switch {
	case id == p.host.ID():
		reach.Dial = presence.DialOK
	case r.Dialled.IsZero() || r.Fails == 1:
		reach.Dial = presence.NotDialled // a single failure is inconclusive
	case r.Fails == 0:
		reach.Dial = presence.DialOK
	default:
		reach.Dial = presence.DialFailed
	}
	return reach
}
