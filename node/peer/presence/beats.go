package presence

// A heartbeat has two purposes. It shows a voter that this host is online, and the response
// carries the voter's time. Once enough voters agree on the time, Clock uses it as "fleet time"
// in place of the host's own clock. A round of heartbeats succeeds only if it achieves both.

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"log/slog"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"fleet/node/fleet"
	"fleet/node/spec/liveness"
)

// BeatsConfig configures a host's heartbeat loop.
type BeatsConfig struct {
	Self     fleet.NodeID
	Interval time.Duration // time between heartbeats, with 20% jitter; 15 s when zero
	Voters   func() []fleet.NodeID
	Leader   func() fleet.NodeID // the last known leader; may be empty

	// Send sends a heartbeat to one voter and returns the voter's time. It must return when ctx is done.
	Send func(ctx context.Context, voter fleet.NodeID) (voterTime time.Time, err error)

	// Excused reports whether a voter needs no heartbeat now (see package quiet). It may be nil.
	Excused func(voter fleet.NodeID) bool

	Clock  *Clock
	Now    func() time.Time
	Logger *slog.Logger
}

// Wanted is how many voters a host sends heartbeats to.
const Wanted = 2

// Beats sends heartbeats until its context ends.
type Beats struct {
	cfg  BeatsConfig
	kick chan struct{}

	mu     sync.Mutex            // guards what follows
	last   time.Time             // when a voter last answered
	leader fleet.NodeID          // see lastKnownLeader
	failed map[fleet.NodeID]bool // the voters that did not answer their last heartbeat
}

// NewBeats makes the loop; Run starts it.
func NewBeats(cfg BeatsConfig) *Beats {
	cfg.Interval = cmp.Or(cfg.Interval, liveness.HeartbeatInterval)
	return &Beats{cfg: cfg, kick: make(chan struct{}, 1), failed: map[fleet.NodeID]bool{}}
}

// Kick requests an immediate heartbeat, to get fleet time or report a change.
func (b *Beats) Kick() {
	select {
	case b.kick <- struct{}{}:
	default: // a heartbeat is already pending
	}
}

// LastHeard is when a voter last answered, or had excused this host and was reachable. It is zero for never.
func (b *Beats) LastHeard() time.Time {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.last
}

// Run sends a round of heartbeats immediately and then every interval. While too few voters
// respond it retries sooner, backing off from a tenth of the interval.
func (b *Beats) Run(ctx context.Context) error {
	wait := time.Duration(0)
	failures := 0
	for {
		send := b.sendUnlessExcused
		timer := time.NewTimer(wait)
		select {
		case <-ctx.Done():
			timer.Stop()
			return nil
		case <-timer.C:
			if failures == 0 && b.canSkipRound() {
				b.recordResponse()
				b.retryReplaced(ctx)
				wait = jitter(b.cfg.Interval)
				continue
			}
		case <-b.kick:
			timer.Stop()
			send = b.sendHeartbeat // the caller wants new responses
		}

		if b.sendRound(ctx, send) {
			failures = 0
			wait = jitter(b.cfg.Interval)
			continue
		}
		failures++
		backoff := time.Duration(failures) * (b.cfg.Interval / 10)
		wait = jitter(min(backoff, b.cfg.Interval))
	}
}

// answerTimeout is how long to wait for a voter before trying another, so that a hung voter
// does not fail the round.
const answerTimeout = 3 * time.Second

// outcome is what became of one heartbeat.
type outcome int

const (
	answered     outcome = iota
	unanswered           // it failed, or answerTimeout has passed
	answeredLate         // follows unanswered for the same voter
)

// A sendFunc does a round's work for one voter, and reports whether it succeeded.
type sendFunc func(ctx context.Context, voter fleet.NodeID) bool

// sendRound sends heartbeats to two voters, falling back to others on failure or timeout. If clock
// skew keeps the responses from establishing fleet time, it tries the remaining voters, since
// it does not matter which of them agree. It reports whether enough voters responded and agreed.
func (b *Beats) sendRound(ctx context.Context, send sendFunc) bool {
	order := b.order()
	wanted := min(Wanted, len(order))
	if wanted == 0 {
		return false
	}

	ctx, cancel := context.WithTimeout(ctx, maxRoundTrip)
	var wg sync.WaitGroup
	defer wg.Wait()
	defer cancel()

	outcomes := make(chan outcome, 2*len(order)) // each voter can produce a timeout and then a late response
	untried := order
	askNext := func() {
		voter := untried[0]
		untried = untried[1:]
		wg.Go(func() { askAndReport(ctx, send, voter, outcomes) })
	}

	for range wanted {
		askNext()
	}

	// Replace each voter that fails or times out with the next one, until enough have answered.
	answers := 0
	pending := wanted // heartbeats without an outcome
	for pending > 0 && answers < wanted {
		switch <-outcomes {
		case answered:
			answers++
			pending--
		case answeredLate:
			answers++ // it stopped being pending at its timeout
		case unanswered:
			pending--
			if len(untried) > 0 {
				askNext()
				pending++
			}
		}
	}

	// If the voters' times do not agree yet, ask the remaining voters one at a time.
	for !b.cfg.Clock.hasFreshSamples() && len(untried) > 0 {
		askNext()
		if <-outcomes != unanswered {
			answers++
		}
	}
	return answers >= wanted && b.cfg.Clock.hasFreshSamples()
}

// askAndReport sends one heartbeat, and reports its outcome within answerTimeout. If the voter
// answers after that, it reports a second outcome, answeredLate.
func askAndReport(ctx context.Context, send sendFunc, voter fleet.NodeID, outcomes chan<- outcome) {
	timeout := time.AfterFunc(answerTimeout, func() { outcomes <- unanswered })
	succeeded := send(ctx, voter)
	inTime := timeout.Stop()
	switch {
	case succeeded && inTime:
		outcomes <- answered
	case succeeded:
		outcomes <- answeredLate
	case inTime:
		outcomes <- unanswered
	default: // it failed late, and the timer has already reported it as unanswered
	}
}

// sendUnlessExcused is like sendHeartbeat, but an excuse counts as an answer. A voter that has just
// restarted needs heartbeats from thousands of hosts, and the others must not get them all too.
func (b *Beats) sendUnlessExcused(ctx context.Context, voter fleet.NodeID) bool {
	if b.isExcusedBy(voter) {
		b.recordResponse()
		return true
	}
	return b.sendHeartbeat(ctx, voter)
}

// isExcusedBy reports whether a voter needs no heartbeat, and this host needs no new time from it.
func (b *Beats) isExcusedBy(voter fleet.NodeID) bool {
	return b.cfg.Excused != nil && b.cfg.Clock.hasFreshSamples() && b.cfg.Excused(voter)
}

// sendHeartbeat sends one heartbeat and reports whether the voter answered it.
func (b *Beats) sendHeartbeat(ctx context.Context, voter fleet.NodeID) bool {
	sent := b.cfg.Now()
	voterTime, err := b.cfg.Send(ctx, voter)
	b.recordOutcome(voter, err)
	if err != nil {
		b.cfg.Logger.Debug("heartbeat not answered", "peer", voter, "err", err)
		return false
	}
	b.cfg.Clock.Heard(voter, voterTime, sent)
	b.recordResponse()
	return true
}

func (b *Beats) recordOutcome(voter fleet.NodeID, err error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if err != nil {
		b.failed[voter] = true
	} else {
		delete(b.failed, voter)
	}
}

func (b *Beats) recordResponse() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.last = b.cfg.Now()
}

// canSkipRound reports whether a round can be omitted, because fleet time is fresh and each of the
// regular voters has excused this host from heartbeats.
func (b *Beats) canSkipRound() bool {
	regular := b.Regular()
	for _, voter := range regular {
		if !b.isExcusedBy(voter) {
			return false
		}
	}
	return len(regular) > 0
}

// Regular returns the voters that this host relies on to receive its heartbeats, and that may excuse
// it from them. They are the first in its order, but one that has failed is replaced until it
// answers again. Otherwise, the loss of one voter would put the full rate of heartbeats on the rest.
func (b *Beats) Regular() []fleet.NodeID {
	order := b.order()

	b.mu.Lock()
	defer b.mu.Unlock()
	var answering, failed []fleet.NodeID
	for _, voter := range order {
		if b.failed[voter] {
			failed = append(failed, voter)
		} else {
			answering = append(answering, voter)
		}
	}
	return firstWanted(slices.Concat(answering, failed))
}

// retryReplaced sends a heartbeat to each voter that Regular has replaced. A host thus notices that
// voter's return, or keeps warning about it, even while the others need no heartbeats.
func (b *Beats) retryReplaced(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, answerTimeout)
	defer cancel()

	var heartbeats sync.WaitGroup
	regular := b.Regular()
	for _, voter := range firstWanted(b.order()) {
		if !slices.Contains(regular, voter) {
			heartbeats.Go(func() { b.sendHeartbeat(ctx, voter) })
		}
	}
	heartbeats.Wait()
}

func firstWanted(voters []fleet.NodeID) []fleet.NodeID { return voters[:min(Wanted, len(voters))] }

// order lists the voters: the leader first, because results go there, then the others in a
// per-host order that balances the load.
func (b *Beats) order() []fleet.NodeID {
	voters := b.cfg.Voters()
	leader := b.lastKnownLeader()
	weight := func(v fleet.NodeID) uint64 {
		if v == leader {
			return 0
		}
		sum := sha256.Sum256([]byte(string(b.cfg.Self) + "\x00" + string(v)))
		return binary.BigEndian.Uint64(sum[:8]) | 1 // never 0, which is the leader's weight
	}
	return slices.SortedFunc(slices.Values(voters), func(x, y fleet.NodeID) int { return cmp.Compare(weight(x), weight(y)) })
}

// lastKnownLeader ignores responses that name no leader, such as those of a voter that has just
// restarted. They would make many hosts change their regular voters, and then change back.
func (b *Beats) lastKnownLeader() fleet.NodeID {
	latest := b.cfg.Leader()

	b.mu.Lock()
	defer b.mu.Unlock()
	if latest != "" {
		b.leader = latest
	}
	return b.leader
}

// jitter randomizes d by 20% either way, so that hosts that started together spread out.
func jitter(d time.Duration) time.Duration {
	if d <= 0 {
		return 0
	}
	return d - d/5 + rand.N(2*d/5+1)
}
