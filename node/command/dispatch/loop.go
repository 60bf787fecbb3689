package dispatch

// This file is the leader's delivery loop for one command. orders.go chooses the request (order) for
// each target, send.go sends it, and outcome.go handles the response. They use these terms:
//   - A row is the committed state of the command on one target.
//   - A ticket is the voters' signed permission to run the command. They sign only shortly after a
//     signing round, a mint, is committed, so a late ticket needs a new mint.
//   - trust.json lists the voters. A host with an old version may reject a valid ticket.
//   - A staged command is rate-controlled: its hosts accept it, and then wait for a release. It is
//     stopped once too many have failed. Those that have started then finish, and no others start.
//   - Relays are targets that forward orders to other targets (tree.go). If that fails, the leader
//     sends the order directly.

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/sleep"
	"fleet/node/trust/ticket"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// deliveryLoop is the leader's in-memory delivery state for one command. Each step goes through the
// targets' committed rows, and sends the order that each calls for, with retries until the row advances.
// So this state is safe to lose.
type deliveryLoop struct {
	d      *Dispatcher
	ticket []byte       // encoded signed ticket
	mint   uint32       // mint number of the ticket
	trust  uint32       // version of the trust.json that the ticket was signed under
	tree   *ticket.Tree // Merkle tree of the targets
	rows   rowIndex     // the command's rows as of the current step

	restored bool                // the command predates a restore
	needs    *[]fleet.Capability // nil until the first delivery

	ticketBackoff sleep.Backoff // between attempts to get a ticket
	ticketRetryAt time.Time     // time of the next attempt
	turnAt        time.Time     // when to release the next targets; zero if none are ready
	lastDelivery  time.Time     // when a host last accepted the command, or this leader began to deliver it
	heldBack      int           // staged targets that the last step had to skip, such as members of a busy cluster
	suspects      []uint32      // those among them that seem to be offline; see mustAnswerFirst

	fanout      *fanout // nil if all deliveries are direct
	redelivered bool    // redelivery to the staged hosts has been attempted
	hosts       map[uint32]*host
	busy        int // deliveries in flight
	missed      int // hosts that only the leader could reach
	outcomes    chan outcome
	wg          sync.WaitGroup // delivery goroutines
}

// runLoop drives one command until it finishes.
func (d *Dispatcher) runLoop(ctx context.Context, id fleet.CommandID) error {
	lead := ctx // for the relay tree, which outlives the delivery loop
	ctx, cancel := context.WithCancel(ctx)
	l := &deliveryLoop{
		d:             d,
		hosts:         map[uint32]*host{},
		ticketBackoff: sleep.Backoff{First: firstRetry, Max: maxCollectRetry},
		lastDelivery:  d.cfg.Now(),
		outcomes:      make(chan outcome, maxPerCommand),
	}
	defer l.wg.Wait()
	defer l.endFanout(id)
	defer cancel()

	var ended time.Time
	var warned string // last logged error; the same error can repeat until the command expires
	for {
		// Watch before reading, so that no change is missed.
		store := d.cfg.Store()
		changed := store.WatchCommand(id)
		abandoned := store.Abandoned()
		trustChanged := store.WatchTrust()

		c := store.Command(id)
		if c == nil {
			return fmt.Errorf("command %s no longer exists", id)
		}
		l.rows.update(store.View, c)

		if !c.Open() {
			if ended.IsZero() {
				d.cfg.Logger.Info("command finished", "command", id, "document", c.DocumentName)
				ended = d.cfg.Now()
			}
			// Hosts may still be waiting for a release, so keep sending them cancellations for a while.
			if l.allNotified(c) || d.cfg.Now().Sub(ended) >= cleanupTime {
				return nil
			}
		}

		wait, err := l.step(lead, ctx, store, c)
		if err != nil && err.Error() != warned {
			warned = err.Error()
			d.cfg.Logger.Warn("command delivery delayed", "command", id, "err", err)
		}

		due := time.After(wait) // started first, so that the pause in throttle counts toward it
		if handled := l.throttle(ctx, c); handled {
			continue
		}
		select {
		case <-ctx.Done():
		case <-due:
		case <-trustChanged:
		case <-changed:
		case <-abandoned:
		case o := <-l.outcomes:
			l.handleOutcome(ctx, c, o)
			for range len(l.outcomes) {
				l.handleOutcome(ctx, c, <-l.outcomes)
			}
		}
		if ctx.Err() != nil {
			return nil
		}
	}
}

// stepRetry is the longest wait before the next step if a proposal or a signature may have failed.
const stepRetry = time.Second

// step sends the orders that are due and returns how long to wait before the next step.
// lead lasts as long as the leadership, and ctx as long as the delivery loop.
func (l *deliveryLoop) step(lead, ctx context.Context, store *state.Store, c *fleet.Command) (time.Duration, error) {
	now := l.d.cfg.Now()
	trust := store.Trust().Version
	l.restored = store.PredatesRestore(c.Created)
	todo := l.refreshOrders(c, trust, now)
	l.probeSuspects(&todo, store, c, now)

	if len(todo.offline) > 0 {
		if err := l.proposeGivingUp(ctx, c, todo.offline, now); err != nil {
			return stepRetry, err
		}
		return 0, nil // c is out of date
	}
	if todo.extend {
		extended, err := l.extendDelivery(ctx, store, c, now)
		if err != nil {
			return stepRetry, err
		}
		if extended {
			return 0, nil // c is out of date
		}
	}

	wait := cleanupTime // a finished command is followed for this long, to send cancellations
	if c.Open() {
		expiry := l.expiryTime(c, todo.giveUp)
		if !now.Before(expiry) {
			return stepRetry, l.proposeExpiry(ctx, store, c, now)
		}
		wait = expiry.Sub(now)
	}
	if !todo.nextDue.IsZero() {
		wait = min(wait, todo.nextDue.Sub(now))
	}

	untilRelease, err := l.releaseNext(ctx, store, c, now)
	if err != nil { // the other orders must still be sent
		l.d.cfg.Logger.Debug("failed to release the next targets", "command", c.ID, "err", err)
	}
	wait = min(wait, untilRelease)
	if len(l.suspects) > 0 {
		wait = min(wait, linkCheck)
	}

	// These orders need no ticket, so they go out even if none can be signed.
	if err := l.cancelAndRelease(ctx, store, c, todo.due[orderCancel], todo.due[orderRelease]); err != nil {
		return min(wait, stepRetry), err
	}
	wait = l.untilResend(todo.due[orderCancel], now, wait)
	wait = l.untilResend(todo.due[orderRelease], now, wait)

	for _, index := range l.withinLimit(todo.due[orderQuery]) {
		l.query(ctx, c, index)
	}

	return l.deliverDue(lead, ctx, store, c, todo.due[orderDeliver], now, wait)
}

// proposeExpiry ends the rows that are past their deadline, with the known reasons why their hosts
// did not accept the command.
func (l *deliveryLoop) proposeExpiry(ctx context.Context, store *state.Store, c *fleet.Command, now time.Time) error {
	_, err := l.d.cfg.Propose(ctx, &entry.Expire{
		Stamp:        now.UnixNano(),
		Command:      c.ID,
		Attempt:      c.Attempt,
		Said:         l.refusals(),
		NotAttempted: l.notAttempted(store, c),
	})
	return err
}

// deliverDue obtains a ticket, and sends the command to the ready targets, through relays if there
// are many. It returns wait, or a shorter time if it must retry sooner to get the ticket.
func (l *deliveryLoop) deliverDue(lead, ctx context.Context, store *state.Store, c *fleet.Command, ready []uint32,
	now time.Time, wait time.Duration) (time.Duration, error) {
	ready = l.refuseOutdated(ctx, c, ready, now)
	waiting := l.stagedTargets(c)
	if len(ready)+len(waiting) == 0 || l.busy >= maxPerCommand {
		return wait, nil
	}

	if now.Before(l.ticketRetryAt) {
		return min(wait, l.ticketRetryAt.Sub(now)), nil
	}
	if err := l.ensureTicket(ctx, c, now); err != nil {
		l.ticketRetryAt = now.Add(l.ticketBackoff.Next())
		return min(wait, l.ticketRetryAt.Sub(now)), err
	}
	l.ticketBackoff.Reset()

	direct := l.deliverViaRelays(lead, ctx, store, c, ready, waiting)
	for _, index := range l.withinLimit(direct) {
		l.deliver(ctx, store, c, index)
	}
	return wait, nil
}

// expiryTime returns when to propose an Expire entry for a row whose deadline is giveUp.
func (l *deliveryLoop) expiryTime(c *fleet.Command, giveUp int64) time.Time {
	at := time.Unix(0, giveUp).Add(Skew + 1) // Apply requires the deadline to have passed

	// Hosts could not report while there was no leader, so a new leader gives them time to retry.
	afterTakeover := l.d.since.Add(takeover)
	if l.d.inherited(c) && at.Before(afterTakeover) {
		return afterTakeover
	}
	return at
}

// inherited reports whether a command was created under an earlier leader.
func (d *Dispatcher) inherited(c *fleet.Command) bool { return c.Created < d.since.UnixNano() }

// cancelAndRelease sends cancellations and releases through the relay tree, and directly to the
// targets that the tree does not cover.
func (l *deliveryLoop) cancelAndRelease(ctx context.Context, store *state.Store, c *fleet.Command, cancels, releases []uint32) error {
	directCancels, err := l.cancelViaRelays(c, cancels)
	if err != nil {
		return err
	}
	if err := l.renewLateReleases(ctx, store, c, releases); err != nil {
		return err
	}
	directReleases, err := l.releaseViaRelays(store, c, releases)
	if err != nil {
		return err
	}

	// Cancellations get the free delivery slots first.
	if some := l.withinLimit(directCancels); len(some) > 0 {
		if err := l.cancel(ctx, store, c, some); err != nil {
			return err
		}
	}
	if some := l.withinLimit(directReleases); len(some) > 0 {
		return l.release(ctx, store, c, some)
	}
	return nil
}

// untilResend shortens wait to the time when the first of these targets needs its order again. A
// relayed order has no outcome that would start a step.
func (l *deliveryLoop) untilResend(indexes []uint32, now time.Time, wait time.Duration) time.Duration {
	for _, index := range indexes {
		if h := l.host(index); !h.busy && h.next.After(now) {
			wait = min(wait, h.next.Sub(now))
		}
	}
	return wait
}

// withinLimit returns as many of indexes as the command has free delivery slots. Those that have
// been due the longest go first, or retries to hosts that time out could take every slot.
func (l *deliveryLoop) withinLimit(indexes []uint32) []uint32 {
	free := maxPerCommand - l.busy
	if free <= 0 {
		return nil
	}
	if len(indexes) <= free {
		return indexes
	}

	byDueTime := func(a, b uint32) int { return l.host(a).next.Compare(l.host(b).next) }
	chosen := slices.SortedStableFunc(slices.Values(indexes), byDueTime)[:free]
	slices.Sort(chosen) // signed orders list their targets in ascending order
	return chosen
}

// refusals returns the reasons given by hosts that did not accept the command.
func (l *deliveryLoop) refusals() []entry.Said {
	var all []entry.Said
	for index, h := range l.hosts {
		if h.refusal != "" && !h.accepted {
			all = append(all, entry.Said{Index: index, Text: h.refusal})
		}
	}
	slices.SortFunc(all, func(a, b entry.Said) int { return cmp.Compare(a.Index, b.Index) })
	return all[:min(len(all), entry.MaxSaid)]
}
