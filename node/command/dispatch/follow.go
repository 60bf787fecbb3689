package dispatch

// This file is the leader's delivery loop for one command. It uses these terms:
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
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"time"

	"fleet/node/command/relay"
	"fleet/node/fleet"
	"fleet/node/peer/rpc"
	"fleet/node/trust/ticket"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// follower is the leader's in-memory delivery state for one command; it is unrelated to Raft's
// followers. Each step goes through the targets' committed rows, and sends the order that each
// calls for, with retries until the row advances. So this state is safe to lose.
type follower struct {
	d      *Dispatcher
	ticket []byte       // encoded signed ticket
	mint   uint32       // mint number of the ticket
	trust  uint32       // version of the trust.json that the ticket was signed under
	tree   *ticket.Tree // Merkle tree of the targets
	rows   rowIndex     // the command's rows as of the current step

	restored bool // the command predates a restore

	ticketBackoff time.Duration // delay between attempts to get a ticket
	ticketRetryAt time.Time     // time of the next attempt
	turnAt        time.Time     // when to release the next targets; zero if none are ready
	heldBack      int           // staged targets that the last step had to skip, such as members of a busy cluster

	fanout      *fanout // nil if all deliveries are direct
	redelivered bool    // redelivery to the staged hosts has been attempted
	hosts       map[uint32]*host
	busy        int // deliveries in flight
	missed      int // hosts that only the leader could reach
	outcomes    chan outcome
	wg          sync.WaitGroup // delivery goroutines
}

// host is the leader's in-memory delivery state for one target.
type host struct {
	// The current order. setOrder resets these fields.
	kind      order
	orderedAt time.Time     // when it took effect
	relayed   bool          // it was sent through the relay tree
	next      time.Time     // when to resend it if the row has not advanced; zero means now
	backoff   time.Duration // the delay after the next failure

	// What the leader has sent.
	busy      bool   // an order is in flight
	stop      func() // cancels the order in flight
	attempted bool   // an order was sent to the host or its relay
	held      bool   // the last order that was due had to wait; see Config.Hold and Config.Apart
	renewals  int    // how often its release was renewed
	sentTrust uint32 // newest trust.json version sent to the host

	// What the responses have shown. handleOutcome updates these fields.
	accepted     bool         // the host confirmed that it has the command
	lacksCommand bool         // the host was released, but needs the command first
	queued       bool         // the host was released, but must run other commands first
	notStarted   bool         // the host confirmed, after too many targets failed, that it has not started
	cancelAcked  bool         // the host acknowledged a cancel, so it no longer waits for a release
	staleTrust   bool         // the host may need a newer trust.json
	refusal      string       // the host's latest reason for not accepting the command
	failedRelay  fleet.NodeID // the relay that failed to reach the host
}

// order is the kind of request sent to a host.
type order uint8

const (
	orderDeliver order = iota
	orderRelease
	orderCancel
	orderQuery // finds a command that the host lost (lost.go), or a result that a restore lost
)

var orderNames = [...]string{
	orderDeliver: "deliver",
	orderRelease: "release",
	orderCancel:  "cancel",
	orderQuery:   "query",
}

func (o order) String() string { return orderNames[o] }

// outcome is the result of sending one order.
type outcome struct {
	index       uint32
	kind        order
	relayed     bool         // received through the relay tree
	submitted   bool         // the host's result was already submitted
	failedRelay fleet.NodeID // the relay that reported the failed delivery
	stopped     bool         // too many targets had failed when the order was sent
	resp        *rpc.DeliverResponse
	err         error
}

// follow drives one command until it finishes.
func (d *Dispatcher) follow(ctx context.Context, id fleet.CommandID) error {
	lead := ctx // for the relay tree, which outlives the follower
	ctx, cancel := context.WithCancel(ctx)
	f := &follower{d: d, hosts: map[uint32]*host{}, ticketBackoff: firstRetry, outcomes: make(chan outcome, maxPerCommand)}
	defer f.wg.Wait()
	defer f.endFanout(id)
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
		f.rows.update(store.View, c)

		if !c.Open() {
			if ended.IsZero() {
				d.cfg.Logger.Info("command finished", "command", id, "document", c.DocumentName)
				ended = d.cfg.Now()
			}
			// Hosts may still be waiting for a release, so keep sending them cancellations for a while.
			if f.allNotified(c) || d.cfg.Now().Sub(ended) >= cleanupTime {
				return nil
			}
		}

		wait, err := f.step(lead, ctx, store, c)
		if err != nil && err.Error() != warned {
			warned = err.Error()
			d.cfg.Logger.Warn("command delivery delayed", "command", id, "err", err)
		}

		due := time.After(wait) // started first, so that the pause in throttle counts toward it
		if handled := f.throttle(ctx, c); handled {
			continue
		}
		select {
		case <-ctx.Done():
		case <-due:
		case <-trustChanged:
		case <-changed:
		case <-abandoned:
		case o := <-f.outcomes:
			f.handleOutcome(ctx, c, o)
			for range len(f.outcomes) {
				f.handleOutcome(ctx, c, <-f.outcomes)
			}
		}
		if ctx.Err() != nil {
			return nil
		}
	}
}

// throttle pauses between the steps of a large command, so that one step handles many changes. It
// handles outcomes meanwhile and reports whether there were any. It returns early once half of
// the direct delivery slots have been freed.
func (f *follower) throttle(ctx context.Context, c *fleet.Command) (handled bool) {
	pause := f.stepPause(c)
	if pause == 0 {
		return false
	}
	over := time.After(pause)

	busyBefore := f.busy
	for busyBefore-f.busy < maxPerCommand/2 {
		select {
		case o := <-f.outcomes:
			f.handleOutcome(ctx, c, o)
			handled = true
		case <-over:
			return handled
		case <-ctx.Done():
			return false
		}
	}
	return handled
}

const (
	pausePerActiveRow = 25 * time.Microsecond
	pausePerHeldBack  = 50 * time.Microsecond
	pausePerBusySlot  = 200 * time.Microsecond
	maxReleasePause   = 200 * time.Millisecond
)

// stepPause returns how long throttle pauses. That grows with the number of rows that a step visits.
func (f *follower) stepPause(c *fleet.Command) time.Duration {
	if len(c.Targets) <= relay.Crowd {
		return 0
	}

	forRows := time.Duration(f.rows.countActive()) * pausePerActiveRow
	if !c.Staged() {
		return forRows
	}

	// A pause delays the next releases, so it is much shorter for a command that runs on few hosts at
	// a time. If many run, it lets their successors share a log entry and a signature.
	forSlots := min(time.Duration(c.Held())*pausePerBusySlot, maxReleasePause)
	forHeldBack := time.Duration(f.heldBack) * pausePerHeldBack
	return max(forRows/10, forSlots, forHeldBack)
}

// stepRetry is the longest wait before the next step if a proposal or a signature may have failed.
const stepRetry = time.Second

// step sends the orders that are due and returns how long to wait before the next step.
// lead lasts as long as the leadership, and ctx as long as the follower.
func (f *follower) step(lead, ctx context.Context, store *state.Store, c *fleet.Command) (time.Duration, error) {
	now := f.d.cfg.Now()
	trust := store.Trust().Version
	f.restored = store.PredatesRestore(c.Created)
	todo := f.refreshOrders(c, trust, now)

	if todo.extend {
		extended, err := f.extendDelivery(ctx, store, c, now)
		if err != nil {
			return stepRetry, err
		}
		if extended {
			return 0, nil // c is out of date
		}
	}

	wait := cleanupTime // a finished command is followed for this long, to send cancellations
	if c.Open() {
		expiry := f.expiryTime(c, todo.giveUp)
		if !now.Before(expiry) {
			return stepRetry, f.proposeExpiry(ctx, store, c, now)
		}
		wait = expiry.Sub(now)
	}
	if !todo.nextDue.IsZero() {
		wait = min(wait, todo.nextDue.Sub(now))
	}

	untilRelease, err := f.releaseNext(ctx, store, c, now)
	if err != nil { // the other orders must still be sent
		f.d.cfg.Logger.Debug("failed to release the next targets", "command", c.ID, "err", err)
	}
	wait = min(wait, untilRelease)

	// These orders need no ticket, so they go out even if none can be signed.
	if err := f.cancelAndRelease(ctx, store, c, todo.due[orderCancel], todo.due[orderRelease]); err != nil {
		return min(wait, stepRetry), err
	}
	wait = f.untilResend(todo.due[orderCancel], now, wait)
	wait = f.untilResend(todo.due[orderRelease], now, wait)

	for _, index := range f.withinLimit(todo.due[orderQuery]) {
		f.query(ctx, c, index)
	}

	return f.deliverDue(lead, ctx, store, c, todo.due[orderDeliver], now, wait)
}

// proposeExpiry ends the rows that are past their deadline, with the known reasons why their hosts
// did not accept the command.
func (f *follower) proposeExpiry(ctx context.Context, store *state.Store, c *fleet.Command, now time.Time) error {
	_, err := f.d.cfg.Propose(ctx, &entry.Expire{
		Stamp:        now.UnixNano(),
		Command:      c.ID,
		Attempt:      c.Attempt,
		Said:         f.refusals(),
		NotAttempted: f.notAttempted(store, c),
	})
	return err
}

// deliverDue obtains a ticket, and sends the command to the ready targets, through relays if there
// are many. It returns wait, or a shorter time if it must retry sooner to get the ticket.
func (f *follower) deliverDue(lead, ctx context.Context, store *state.Store, c *fleet.Command, ready []uint32,
	now time.Time, wait time.Duration) (time.Duration, error) {
	waiting := f.stagedTargets(c)
	if len(ready)+len(waiting) == 0 || f.busy >= maxPerCommand {
		return wait, nil
	}

	if now.Before(f.ticketRetryAt) {
		return min(wait, f.ticketRetryAt.Sub(now)), nil
	}
	if err := f.ensureTicket(ctx, c, now); err != nil {
		f.ticketRetryAt = now.Add(f.ticketBackoff)
		f.ticketBackoff = min(2*f.ticketBackoff, maxCollectRetry)
		return min(wait, f.ticketRetryAt.Sub(now)), err
	}
	f.ticketBackoff = firstRetry

	direct := f.deliverViaRelays(lead, ctx, store, c, ready, waiting)
	for _, index := range f.withinLimit(direct) {
		f.deliver(ctx, store, c, index)
	}
	return wait, nil
}

// agenda is the work that one pass over a command's active rows found.
type agenda struct {
	due     [len(orderNames)][]uint32 // targets that are due, by kind of order
	nextDue time.Time                 // when the next host is due; zero if none is
	giveUp  int64                     // earliest stamp at which a row expires
	anyOpen bool                      // giveUp comes from an unfinished row
	extend  bool                      // an online host could miss the delivery deadline
}

// wakeBy makes the next step happen at t or earlier.
func (a *agenda) wakeBy(t time.Time) {
	if a.nextDue.IsZero() || t.Before(a.nextDue) {
		a.nextDue = t
	}
}

// expireBy records the deadline of an unfinished row.
func (a *agenda) expireBy(stamp int64) {
	if !a.anyOpen || stamp < a.giveUp {
		a.giveUp = stamp
	}
	a.anyOpen = true
}

// refreshOrders updates each host's order from its row, and returns what is due. trust is the current
// version of trust.json.
func (f *follower) refreshOrders(c *fleet.Command, trust uint32, now time.Time) agenda {
	mustWait := f.heldRowPredicate(c)

	todo := agenda{giveUp: c.Created}
	if row := f.rows.firstStaged(); row != nil {
		// Staged rows need no order, and all have the same deadline.
		const accepted = true
		todo.expireBy(giveUpAt(c, row, accepted, time.Time{}))
	}

	for row := range f.rows.active() {
		kind, wanted := f.order(c, row)
		h := f.hosts[row.Index] // nil if this leader has had no order for the target
		if wanted {
			h = f.assignOrder(c, row.Index, kind, now)
		}

		if !row.State.Final() {
			accepted := h != nil && h.accepted
			todo.expireBy(giveUpAt(c, row, accepted, h.since()))
		}
		if !wanted {
			continue
		}

		// A newer trust.json may change the answer, so retry immediately, once per version.
		// A query carries no trust.json.
		if kind != orderQuery && h.staleTrust && h.sentTrust < trust {
			h.next = time.Time{}
		}

		undelivered := kind == orderDeliver && row.State == fleet.Pending && !h.accepted
		switch {
		case h.busy:
			// The outcome starts another step.
		case undelivered && !now.Before(f.d.deliveryDeadline(c, row.Index)):
			// It is too late to deliver, and the row will expire.
		case kind != orderCancel && mustWait(row):
			h.held = true
			todo.wakeBy(now.Add(maxRetry)) // poll, because a lifted hold does not wake the follower
		case now.Before(h.next):
			todo.wakeBy(h.next)
		default:
			h.held = false
			todo.due[kind] = append(todo.due[kind], row.Index)
		}
		if undelivered {
			f.planExtension(&todo, c, row.Index, now)
		}
	}
	return todo
}

// heldRowPredicate returns a function that reports whether the order for a row must wait. That is
// the case if deliveries to its host are suspended, or if other hosts must finish before it starts.
func (f *follower) heldRowPredicate(c *fleet.Command) func(*fleet.Invocation) bool {
	waitsForOtherHosts := func(fleet.NodeID) bool { return false }
	if !c.Staged() { // staged commands check this when targets are released
		waitsForOtherHosts = f.mustWaitPredicate(c)
	}
	return func(row *fleet.Invocation) bool {
		if f.isDeliverySuspended(c, row.Index) {
			return true
		}
		return row.State == fleet.Pending && waitsForOtherHosts(c.Targets[row.Index])
	}
}

// assignOrder makes kind the current order of a target, and returns the target's state.
func (f *follower) assignOrder(c *fleet.Command, index uint32, kind order, now time.Time) *host {
	h := f.host(index)
	if kind == h.kind {
		return h
	}

	wasReleased := h.kind == orderRelease
	h.setOrder(kind, now)
	if wasReleased && kind == orderDeliver && c.Stopped() {
		h.next = now.Add(releaseGrace) // the release may still be on its way
	}
	if f.isRoutineQuery(kind) {
		h.next = now.Add(queryInterval)
	}
	return h
}

// isRoutineQuery reports whether an order is a query that can wait. After a restore it cannot: the
// host may have reported its result already, and does not send it twice.
func (f *follower) isRoutineQuery(kind order) bool { return kind == orderQuery && !f.restored }

// expiryTime returns when to propose an Expire entry for a row whose deadline is giveUp.
func (f *follower) expiryTime(c *fleet.Command, giveUp int64) time.Time {
	at := time.Unix(0, giveUp).Add(Skew + 1) // Apply requires the deadline to have passed

	// Hosts could not report while there was no leader, so a new leader gives them time to retry.
	inherited := c.Created < f.d.since.UnixNano()
	afterTakeover := f.d.since.Add(takeover)
	if inherited && at.Before(afterTakeover) {
		return afterTakeover
	}
	return at
}

// cancelAndRelease sends cancellations and releases through the relay tree, and directly to the
// targets that the tree does not cover.
func (f *follower) cancelAndRelease(ctx context.Context, store *state.Store, c *fleet.Command, cancels, releases []uint32) error {
	directCancels, err := f.cancelViaRelays(c, cancels)
	if err != nil {
		return err
	}
	if err := f.renewLateReleases(ctx, store, c, releases); err != nil {
		return err
	}
	directReleases, err := f.releaseViaRelays(store, c, releases)
	if err != nil {
		return err
	}

	// Cancellations get the free delivery slots first.
	if some := f.withinLimit(directCancels); len(some) > 0 {
		if err := f.cancel(ctx, store, c, some); err != nil {
			return err
		}
	}
	if some := f.withinLimit(directReleases); len(some) > 0 {
		return f.release(ctx, store, c, some)
	}
	return nil
}

// untilResend shortens wait to the time when the first of these targets needs its order again. A
// relayed order has no outcome that would start a step.
func (f *follower) untilResend(indexes []uint32, now time.Time, wait time.Duration) time.Duration {
	for _, index := range indexes {
		if h := f.host(index); !h.busy && h.next.After(now) {
			wait = min(wait, h.next.Sub(now))
		}
	}
	return wait
}

// withinLimit returns as many of indexes as the command has free delivery slots. Those that have
// been due the longest go first, or retries to hosts that time out could take every slot.
func (f *follower) withinLimit(indexes []uint32) []uint32 {
	free := maxPerCommand - f.busy
	if free <= 0 {
		return nil
	}
	if len(indexes) <= free {
		return indexes
	}

	byDueTime := func(a, b uint32) int { return f.host(a).next.Compare(f.host(b).next) }
	chosen := slices.SortedStableFunc(slices.Values(indexes), byDueTime)[:free]
	slices.Sort(chosen) // signed orders list their targets in ascending order
	return chosen
}

// order returns the order to send to a row's host, or false if there is none.
func (f *follower) order(c *fleet.Command, row *fleet.Invocation) (kind order, wanted bool) {
	h := f.hosts[row.Index]
	switch row.State {
	case fleet.Pending:
		return orderDeliver, true
	case fleet.Released:
		return orderForReleased(c, h), true
	case fleet.InProgress:
		return orderQuery, true
	case fleet.CancelPending, fleet.CancelInProgress:
		return orderCancel, true
	case fleet.Terminated, fleet.DeliveryTimedOut:
		return orderCancel, mayBeStranded(c, row) && !f.notified(row.Index)
	}
	return 0, false
}

// orderForReleased returns the order for a target whose release is committed, but whose start is
// not. h is nil if this leader has had no order for the target.
func orderForReleased(c *fleet.Command, h *host) order {
	if c.Stopped() {
		if h != nil && h.notStarted {
			return orderCancel
		}
		// The host may have started without the leader knowing, and a running command must continue.
		// Redeliver to find out.
		return orderDeliver
	}
	if h != nil && h.lacksCommand {
		return orderDeliver
	}
	return orderRelease
}

// mayBeStranded reports whether the host of a final row may still hold the staged command,
// waiting for a release that will never come. This happens if the command was stopped or the
// host's acceptance arrived too late.
func mayBeStranded(c *fleet.Command, row *fleet.Invocation) bool {
	neverReleased := c.Staged() && row.Released == 0
	return neverReleased && (row.State == fleet.Terminated || row.State == fleet.DeliveryTimedOut)
}

// notified reports whether a host knows that it will not be released.
func (f *follower) notified(index uint32) bool {
	if h := f.hosts[index]; h != nil && h.cancelAcked {
		return true
	}
	return f.fanout != nil && f.fanout.hasResult(index)
}

// allNotified reports whether every stranded host knows that it will not be released.
func (f *follower) allNotified(c *fleet.Command) bool {
	for row := range f.rows.active() {
		if mayBeStranded(c, row) && !f.notified(row.Index) {
			return false
		}
	}
	return true
}

// refusals returns the reasons given by hosts that did not accept the command.
func (f *follower) refusals() []entry.Said {
	var all []entry.Said
	for index, h := range f.hosts {
		if h.refusal != "" && !h.accepted {
			all = append(all, entry.Said{Index: index, Text: h.refusal})
		}
	}
	slices.SortFunc(all, func(a, b entry.Said) int { return cmp.Compare(a.Index, b.Index) })
	return all[:min(len(all), entry.MaxSaid)]
}

func (f *follower) host(index uint32) *host {
	h := f.hosts[index]
	if h == nil {
		h = &host{backoff: firstRetry}
		f.hosts[index] = h
	}
	return h
}

// setOrder switches a host to a new order and abandons the previous one, whether or not it arrived.
func (h *host) setOrder(kind order, now time.Time) {
	h.kind = kind
	h.orderedAt = now
	h.relayed = false
	h.next = time.Time{}
	h.backoff = firstRetry
	if h.busy {
		h.stop()
	}
}

// since returns when the host's current order took effect.
func (h *host) since() time.Time {
	if h == nil {
		return time.Time{}
	}
	return h.orderedAt
}

// ensureTicket obtains a ticket, proposing a new mint if the newest is too old to sign. It
// replaces a ticket signed under an older trust.json, which may lack signatures that hosts now
// require.
func (f *follower) ensureTicket(ctx context.Context, c *fleet.Command, now time.Time) error {
	trust := f.d.cfg.Store().Trust().Version
	if f.ticket != nil && f.mint == c.Mint.N && f.trust == trust {
		return nil
	}

	signed, err := f.d.cfg.Collect(ctx, c)
	if errors.Is(err, f.d.cfg.StaleMint) {
		c, err = f.mintAgain(ctx, c, now)
		if err != nil {
			return err
		}
		signed, err = f.d.cfg.Collect(ctx, c)
	}
	if err != nil {
		return err
	}

	f.ticket = signed.Encode()
	f.mint = c.Mint.N
	f.trust = trust
	return nil
}

// nextMint returns the entry for a new signing round.
func nextMint(c *fleet.Command, now time.Time) *entry.Mint {
	return &entry.Mint{
		Stamp:     now.UnixNano(),
		Command:   c.ID,
		Attempt:   c.Attempt,
		N:         c.Mint.N + 1,
		NotBefore: now.UnixNano(),
	}
}

// mintAgain commits a new signing round and returns the updated command.
func (f *follower) mintAgain(ctx context.Context, c *fleet.Command, now time.Time) (*fleet.Command, error) {
	a, err := f.d.cfg.Propose(ctx, nextMint(c, now))
	if err := cmp.Or(err, a.Err); err != nil {
		return nil, fmt.Errorf("start a new signing round: %w", err)
	}

	updated := f.d.cfg.Store().Command(c.ID)
	if updated == nil {
		return nil, errors.New("the command no longer exists")
	}
	return updated, nil
}

// takeTrustUpdate returns the trust.json to attach to an order, and records that it was sent. It
// returns nil unless the host may need a newer one.
func (h *host) takeTrustUpdate(store *state.Store) []byte {
	if !h.staleTrust {
		return nil
	}
	trust := store.Trust()
	h.sentTrust = trust.Version
	return trust.Raw()
}

// merkleTree returns the Merkle tree of the targets, building it on first use.
func (f *follower) merkleTree(c *fleet.Command) *ticket.Tree {
	if f.tree == nil {
		f.tree = ticket.NewTree(c.Targets)
	}
	return f.tree
}

// deliver sends the command to one host. The outcome goes to handleOutcome.
func (f *follower) deliver(ctx context.Context, store *state.Store, c *fleet.Command, index uint32) {
	req := &rpc.DeliverRequest{
		Ticket:       f.ticket,
		Index:        index,
		Path:         f.merkleTree(c).Path(int(index)),
		Document:     store.Content(c.Document),
		DocumentName: c.DocumentName,
		Parameters:   c.Parameters,
		Operator:     c.Operator,
	}
	req.Trust = f.host(index).takeTrustUpdate(store)

	// The delivery deadline does not apply to a host that has accepted the command before.
	row := store.Invocation(c.ID, index)
	undelivered := row != nil && row.State == fleet.Pending && !f.host(index).accepted

	pending := outcome{index: index, kind: orderDeliver, stopped: c.Stopped()}
	f.send(ctx, pending, func(ctx context.Context) (*rpc.DeliverResponse, error) {
		if undelivered {
			return f.d.deliverInTime(ctx, c, req)
		}
		return f.d.cfg.Deliver(ctx, c.Targets[index], req)
	})
}

// query asks one host for the state of the command. The outcome goes to handleOutcome.
func (f *follower) query(ctx context.Context, c *fleet.Command, index uint32) {
	f.send(ctx, outcome{index: index, kind: orderQuery}, func(ctx context.Context) (*rpc.DeliverResponse, error) {
		return f.d.cfg.Query(ctx, c.Targets[index], &rpc.QueryCommandRequest{Command: c.ID, Attempt: c.Attempt})
	})
}

// cancel sends a signed cancellation to the targets at indexes. The outcomes go to handleOutcome.
func (f *follower) cancel(ctx context.Context, store *state.Store, c *fleet.Command, indexes []uint32) error {
	named := indexes
	if c.Cancelled() {
		named = nil // one cancellation covers every target
	}
	signed, err := f.d.cfg.SignCancel(c, named)
	if err != nil {
		return fmt.Errorf("cancel: %w", err)
	}

	for _, index := range indexes {
		req := &rpc.CancelRequest{Cancel: signed, Index: index, Path: f.merkleTree(c).Path(int(index))}
		req.Trust = f.host(index).takeTrustUpdate(store)
		f.send(ctx, outcome{index: index, kind: orderCancel}, func(ctx context.Context) (*rpc.DeliverResponse, error) {
			return f.d.cfg.Cancel(ctx, c.Targets[index], req)
		})
	}
	return nil
}

// send calls one host in the background as soon as a delivery slot is free.
func (f *follower) send(ctx context.Context, o outcome, call func(context.Context) (*rpc.DeliverResponse, error)) {
	h := f.host(o.index)
	orderCtx, stop := context.WithCancel(ctx) // also ends when another order replaces this one
	h.busy = true
	h.stop = stop
	f.busy++

	f.wg.Go(func() {
		defer stop()
		select {
		case f.d.slots <- struct{}{}:
			callCtx, cancel := context.WithTimeout(orderCtx, deliverTimeout)
			o.resp, o.err = call(callCtx)
			cancel()
			<-f.d.slots
		case <-orderCtx.Done():
			o.err = orderCtx.Err()
		}

		select {
		case f.outcomes <- o:
		case <-ctx.Done(): // the follower has exited, and relayed outcomes may have filled the channel
		}
	})
}

// handleOutcome updates a host's state after an order completes.
func (f *follower) handleOutcome(ctx context.Context, c *fleet.Command, o outcome) {
	h := f.host(o.index)
	h.busy = false
	if !o.relayed { // only direct orders use a delivery slot
		f.busy--
	}

	now := f.d.cfg.Now()
	answered := f.recordResponse(ctx, c, h, o)
	h.accepted = h.accepted || answered
	h.attempted = h.attempted || o.wasSent()
	f.trackRelayMiss(c, h, o, answered)

	if o.kind != h.kind {
		return // superseded; setOrder has scheduled the next send
	}
	f.scheduleNext(h, o, answered, now)
}

// trackRelayMiss remembers a relay that failed to reach a host. The relay is blamed only once the
// host answers by another route, because the host may simply be offline.
func (f *follower) trackRelayMiss(c *fleet.Command, h *host, o outcome, answered bool) {
	switch {
	case o.failedRelay != "":
		h.failedRelay = o.failedRelay
	case answered && h.failedRelay != "": // the relay reported this host as unreachable
		f.d.recordRelayFailure(relay.Failure{Child: h.failedRelay, Reason: missedHosts, Reassigned: 1}, c.ID)
		h.failedRelay = ""
		f.missed++
		if f.missed <= maxMissed && f.d.cfg.Tree.Missed != nil {
			f.d.cfg.Tree.Missed(c.Targets[o.index])
		}
	}
}

// scheduleNext records the effect of a host's current order, and sets when to contact it again.
func (f *follower) scheduleNext(h *host, o outcome, answered bool, now time.Time) {
	switch {
	case f.isRoutineQuery(o.kind):
		h.next = now.Add(queryInterval)
	case h.lacksCommand && o.kind == orderRelease:
		h.next = time.Time{} // deliver without delay
	case h.lacksCommand && o.kind == orderDeliver && answered:
		h.lacksCommand = false
		h.next = time.Time{} // release without delay
	case answered:
		h.cancelAcked = o.kind == orderCancel
		// The release had to be resent directly, although the host was free to start.
		relayWasLate := o.kind == orderRelease && h.relayed && !h.queued
		if relayWasLate {
			f.fanout.noteLateRelease(o.index)
		}
		h.next = now.Add(redeliver)
		h.backoff = firstRetry
	case o.relayed:
		h.next = time.Time{} // retry directly without delay
	default:
		h.next = now.Add(h.backoff)
		h.backoff = min(2*h.backoff, maxRetry)
	}
}

// recordResponse updates h from the host's response, and queues any new state or result for the log.
// It reports whether the host accepted the command or returned its result.
func (f *follower) recordResponse(ctx context.Context, c *fleet.Command, h *host, o outcome) (answered bool) {
	if o.submitted {
		return true
	}

	// With allocates, and most responses log nothing.
	log := func() *slog.Logger { return f.d.cfg.Logger.With("command", c.ID, "node", c.Targets[o.index]) }
	if o.reportsLost(c) {
		log().Warn("host lost a command that it had accepted")
		if err := f.d.recordLost(ctx, c, o.index); err != nil {
			log().Warn("failed to record the lost command", "err", err)
		}
		return false
	}
	if o.err != nil {
		log().Debug("host did not answer", "order", o.kind, "err", o.err)
		return false
	}

	switch o.resp.State {
	case rpc.DeliverAccepted:
		f.d.recordAccepted(c, o.index, fleet.InProgress, o.resp.Reason)
		return true
	case rpc.DeliverStaged:
		// The host has the command, but has not started it. As the response to a delivery after a stop,
		// that makes it safe to cancel. As the response to a release, it means that the host is busy.
		f.d.recordAccepted(c, o.index, fleet.Staged, "")
		h.notStarted = o.kind == orderDeliver && o.stopped
		h.queued = o.kind == orderRelease
		return o.kind == orderDeliver // a release is resent until the command starts
	case rpc.DeliverNotHere:
		h.lacksCommand = true
		log().Info("host cannot start a command that it has not received", "reason", o.resp.Reason)
	case rpc.DeliverDone, rpc.DeliverRefused:
		if len(o.resp.Result) == 0 {
			// An unsigned refusal is not final: the host's trust.json or clock may be behind. Retry with
			// our trust.json.
			h.staleTrust = true
			h.refusal = refusalText("refused: ", o.resp.Reason)
			log().Warn("host refused command without a signed result, retrying", "order", o.kind, "reason", o.resp.Reason)
			return false
		}
		if err := f.d.submit(ctx, c, c.Targets[o.index], o.resp.Result, o.resp.Detail, nil); err != nil {
			log().Warn("failed to accept result from host", "order", o.kind, "err", err)
			return false
		}
		return true
	case rpc.DeliverNotReady:
		h.staleTrust = true
		h.refusal = refusalText("not ready: ", o.resp.Reason)
		log().Debug("host is not ready", "reason", o.resp.Reason)
	}
	return false
}

// recordAccepted records that a host has the command, and any reason for a delayed start,
// unless its row already shows this.
func (d *Dispatcher) recordAccepted(c *fleet.Command, index uint32, reported fleet.InvocationState, why string) {
	row := d.cfg.Store().Invocation(c.ID, index)
	if row == nil {
		return
	}
	if nextState := c.Hear(row.State, reported); nextState != row.State {
		d.coll.queueStateUpdate(c, index, reported, why)
	}
}

// refusalText formats a host's refusal for display, as valid UTF-8 of limited length.
func refusalText(state, reason string) string {
	text := state + strings.ToValidUTF8(reason, "?")
	return strings.ToValidUTF8(text[:min(len(text), entry.MaxSaidText)], "") // drops a character that the cut splits
}
