package dispatch

import (
	"cmp"
	"context"
	"errors"
	"fmt"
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

// follower is the leader's in-memory delivery state for one command. It is safe to lose.
type follower struct {
	d      *Dispatcher
	ticket []byte       // encoded signed ticket
	mint   uint32       // mint number of the ticket
	trust  uint32       // version of the trust.json that the ticket was signed under
	tree   *ticket.Tree // Merkle tree of the targets

	backoff time.Duration // delay between attempts to get a ticket
	next    time.Time     // time of the next attempt
	turnAt  time.Time     // when to release the next targets; zero if none are ready

	carriage *carriage // nil if all deliveries are direct
	again    bool      // redelivery to the staged hosts has been attempted
	hosts    map[uint32]*host
	busy     int // deliveries in flight
	outcomes chan outcome
	wg       sync.WaitGroup // delivery goroutines
}

// host is the leader's in-memory delivery state for one target.
type host struct {
	busy    bool         // an order is in flight
	stop    func()       // cancels the order in flight
	what    order        // the order currently being sent
	turned  time.Time    // when the current order took effect
	missing bool         // released, but the host lacks the command, so deliver it first
	waits   bool         // the host confirmed, after too many targets failed, that it has not started
	tidy    bool         // the host acknowledged a cancel, so it no longer waits for a release
	took    bool         // the host confirmed that it has the command
	stale   bool         // the host may need a newer trust.json
	asked   uint32       // newest trust.json version sent to the host
	told    bool         // the current order was sent through the relay tree
	queued  bool         // released, but queued behind other commands on the host
	by      fleet.NodeID // the relay that failed to reach the host
	said    string       // the host's latest reason for not accepting the command
	next    time.Time    // when to resend if the row has not advanced
	backoff time.Duration
}

// order is the kind of request sent to a host: deliver, release or cancel.
type order uint8

const (
	orderDeliver order = iota
	orderRelease
	orderCancel
)

func (o order) String() string { return [...]string{"deliver", "release", "cancel"}[o] }

// outcome is the result of sending one order.
type outcome struct {
	index   uint32
	what    order
	carried bool         // received through the relay tree
	taken   bool         // the host's result was already submitted
	by      fleet.NodeID // the relay that reported the failed delivery
	stopped bool         // too many targets had failed when the order was sent
	resp    *rpc.DeliverResponse
	err     error
}

// follow drives one command until it finishes.
func (d *Dispatcher) follow(ctx context.Context, id fleet.CommandID) error {
	lead := ctx
	ctx, cancel := context.WithCancel(ctx)
	f := &follower{d: d, hosts: map[uint32]*host{}, backoff: firstRetry, outcomes: make(chan outcome, maxOfCommand)}
	defer f.wg.Wait()
	defer f.endCarriage(id)
	defer cancel()
	var ended time.Time
	var warned string // last logged error; the same error can repeat until the command expires
	for {
		store := d.cfg.Store()
		changed, abandoned := store.WatchCommand(id), store.Abandoned() // watch before reading, so no change is missed
		retrust := store.WatchTrust()
		c := store.Command(id)
		if c == nil {
			return fmt.Errorf("command %s no longer exists", id)
		}
		if !c.Open() {
			if ended.IsZero() {
				d.cfg.Logger.Info("command finished", "command", id, "document", c.DocumentName)
				ended = d.cfg.Now()
			}
			if f.tidied(store, c) || d.cfg.Now().Sub(ended) >= tidyTime {
				return nil
			}
		}
		wait, err := f.step(lead, ctx, store, c)
		if err != nil && err.Error() != warned {
			warned = err.Error()
			d.cfg.Logger.Warn("command delivery delayed", "command", id, "err", err)
		}
		due := time.After(wait)
		if f.rest(ctx, c) {
			continue
		}
		select {
		case <-ctx.Done():
		case <-due:
		case <-retrust:
		case <-changed:
		case <-abandoned:
		case o := <-f.outcomes:
			f.take(ctx, c, o)
			for range len(f.outcomes) {
				f.take(ctx, c, <-f.outcomes)
			}
		}
		if ctx.Err() != nil {
			return nil
		}
	}
}

// throttle pauses between the steps of a large command, because each step reads all rows. It
// handles outcomes meanwhile and reports whether there were any. It returns early once half of
// the direct delivery slots have been freed.
func (f *follower) rest(ctx context.Context, c *fleet.Command) (took bool) {
	if len(c.Targets) <= relay.Crowd {
		return false
	}
	pause := time.Duration(len(c.Targets)) * restEach
	if c.Staged() {
		pause /= 10 // the pause delays the next releases
	}
	for over, busy := time.After(pause), f.busy; busy-f.busy < maxOfCommand/2; took = true {
		select {
		case o := <-f.outcomes:
			f.take(ctx, c, o)
		case <-over:
			return took
		case <-ctx.Done():
			return false
		}
	}
	return took
}

const restEach = 25 * time.Microsecond // pause per target

// step sends the orders that are due and returns how long to wait before the next step.
func (f *follower) step(lead, ctx context.Context, store *state.Store, c *fleet.Command) (time.Duration, error) {
	now := f.d.cfg.Now()
	trust := store.Trust().Version
	rows := store.Invocations(c.ID)
	var due [3][]uint32 // targets that are due, by kind of order
	var again time.Time // when the next host is due
	apart := func(fleet.NodeID) bool { return false }
	if !c.Staged() { // staged commands check this when targets are released
		apart = f.apart(c)
	}
	giveUp := c.Created // earliest stamp at which a row expires
	for first, i := true, 0; i < len(rows); i++ {
		row := &rows[i]
		what, wanted := f.order(c, row)
		h := f.hosts[row.Index]
		if h == nil && wanted {
			h = f.host(row.Index)
		}
		if wanted && what != h.what {
			released := h.what == orderRelease
			if h.turn(what, now); released && what == orderDeliver && c.Stopped() {
				h.next = now.Add(releaseGrace)
			}
		}
		if !row.State.Final() {
			at := giveUpAt(c, row, h != nil && h.took, h.since())
			if first || at < giveUp {
				giveUp, first = at, false
			}
		}
		if !wanted {
			continue
		}
		if h.stale && h.asked < trust {
			h.next = time.Time{} // a newer trust.json may change the answer, so retry immediately, once per version
		}
		late := what == orderDeliver && row.State == fleet.Pending && now.UnixNano() >= c.ReachBy() && !h.took
		switch {
		case h.busy, late:
		case what != orderCancel && (f.holds(c, row.Index) || row.State == fleet.Pending && apart(c.Targets[row.Index])):
			if look := now.Add(lastRetry); again.IsZero() || look.Before(again) {
				again = look
			}
		case !now.Before(h.next):
			due[what] = append(due[what], row.Index)
		case again.IsZero() || h.next.Before(again):
			again = h.next
		}
	}
	wait := tidyTime
	if c.Open() {
		at := time.Unix(0, giveUp).Add(Skew + 1) // Apply requires the deadline to have passed
		if patient := f.d.since.Add(takeover); c.Created < f.d.since.UnixNano() && at.Before(patient) {
			at = patient
		}
		if !now.Before(at) {
			_, err := f.d.cfg.Propose(ctx, &entry.Expire{Stamp: now.UnixNano(), Command: c.ID, Attempt: c.Attempt, Said: f.said()})
			return time.Second, err
		}
		wait = at.Sub(now)
	}
	if !again.IsZero() {
		wait = min(wait, again.Sub(now))
	}
	soon, err := f.turns(ctx, c, rows, now)
	if err != nil {
		f.d.cfg.Logger.Debug("failed to release the next targets", "command", c.ID, "err", err)
	}
	wait = min(wait, soon)
	if due[orderCancel], err = f.carryCancel(c, due[orderCancel]); err != nil {
		return min(wait, time.Second), err
	}
	if due[orderRelease], err = f.carryRelease(store, c, due[orderRelease]); err != nil {
		return min(wait, time.Second), err
	}
	room := func(indexes []uint32) []uint32 { return indexes[:max(0, min(len(indexes), maxOfCommand-f.busy))] }
	if some := room(due[orderCancel]); len(some) > 0 {
		if err := f.cancel(ctx, store, c, some); err != nil {
			return min(wait, time.Second), err
		}
	}
	if some := room(due[orderRelease]); len(some) > 0 {
		if err := f.release(ctx, store, c, some); err != nil {
			return min(wait, time.Second), err
		}
	}
	waiting := f.waiting(c, rows)
	if len(due[orderDeliver])+len(waiting) == 0 || f.busy >= maxOfCommand {
		return wait, nil
	}
	if now.Before(f.next) {
		return min(wait, f.next.Sub(now)), nil
	}
	if err := f.authorise(ctx, c, now); err != nil {
		f.next = now.Add(f.backoff)
		f.backoff = min(2*f.backoff, lastCollect)
		return min(wait, f.next.Sub(now)), err
	}
	f.backoff = firstRetry
	for _, index := range room(f.carry(lead, ctx, store, c, due[orderDeliver], waiting)) {
		f.deliver(ctx, store, c, index)
	}
	return wait, nil
}

// order returns the order to send to a row's host, or false if there is none.
func (f *follower) order(c *fleet.Command, row *fleet.Invocation) (what order, wanted bool) {
	h := f.hosts[row.Index]
	switch row.State {
	case fleet.Pending:
		return orderDeliver, true
	case fleet.Released:
		switch {
		case c.Stopped() && h != nil && h.waits:
			return orderCancel, true
		case c.Stopped():
			// The host may have started without the leader knowing, and a running command must continue.
			// Redeliver to find out.
			return orderDeliver, true
		case h != nil && h.missing:
			return orderDeliver, true
		}
		return orderRelease, true
	case fleet.CancelPending, fleet.CancelInProgress:
		return orderCancel, true
	case fleet.Terminated, fleet.DeliveryTimedOut:
		return orderCancel, waitsInVain(c, row) && !f.knows(row.Index)
	}
	return 0, false
}

// mayBeStranded reports whether the host of a final row may still hold the staged command,
// waiting for a release that will never come. This happens if the command was stopped or the
// host's acceptance arrived too late.
func waitsInVain(c *fleet.Command, row *fleet.Invocation) bool {
	return c.Staged() && row.Released == 0 && (row.State == fleet.Terminated || row.State == fleet.DeliveryTimedOut)
}

// notified reports whether a host knows that it will not be released.
func (f *follower) knows(index uint32) bool {
	h := f.hosts[index]
	return h != nil && h.tidy || f.carriage != nil && f.carriage.has(index)
}

// allNotified reports whether every stranded host knows that it will not be released.
func (f *follower) tidied(store *state.Store, c *fleet.Command) bool {
	if c.Count(fleet.Terminated, fleet.DeliveryTimedOut) == 0 {
		return true
	}
	for _, row := range store.Invocations(c.ID) {
		if waitsInVain(c, &row) && !f.knows(row.Index) {
			return false
		}
	}
	return true
}

// refusals returns the reasons given by hosts that did not accept the command.
func (f *follower) said() []entry.Said {
	var all []entry.Said
	for index, h := range f.hosts {
		if h.said != "" && !h.took {
			all = append(all, entry.Said{Index: index, Text: h.said})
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
func (h *host) turn(what order, now time.Time) {
	h.what, h.turned, h.told, h.next, h.backoff = what, now, false, time.Time{}, firstRetry
	if h.busy {
		h.stop()
	}
}

// since returns when the host's current order took effect.
func (h *host) since() time.Time {
	if h == nil {
		return time.Time{}
	}
	return h.turned
}

// ensureTicket obtains a ticket, proposing a new mint if the newest is too old to sign. It
// replaces a ticket signed under an older trust.json, which may lack signatures that hosts now
// require.
func (f *follower) authorise(ctx context.Context, c *fleet.Command, now time.Time) error {
	trust := f.d.cfg.Store().Trust().Version
	if f.ticket != nil && f.mint == c.Mint.N && f.trust == trust {
		return nil
	}
	signed, err := f.d.cfg.Collect(ctx, c)
	if errors.Is(err, f.d.cfg.StaleMint) {
		a, err := f.d.cfg.Propose(ctx, &entry.Mint{
			Stamp: now.UnixNano(), Command: c.ID, Attempt: c.Attempt, N: c.Mint.N + 1, NotBefore: now.UnixNano(),
		})
		if err = cmp.Or(err, a.Err); err != nil {
			return fmt.Errorf("start a new signing round: %w", err)
		}
		if c = f.d.cfg.Store().Command(c.ID); c == nil {
			return errors.New("the command no longer exists")
		}
		if signed, err = f.d.cfg.Collect(ctx, c); err != nil {
			return err
		}
	} else if err != nil {
		return err
	}
	f.ticket, f.mint, f.trust = signed.Encode(), c.Mint.N, trust
	return nil
}

// paths returns the Merkle tree of the targets, building it on first use.
func (f *follower) paths(c *fleet.Command) *ticket.Tree {
	if f.tree == nil {
		f.tree = ticket.NewTree(c.Targets)
	}
	return f.tree
}

// deliver sends the command to one host. The outcome goes to handleOutcome.
func (f *follower) deliver(ctx context.Context, store *state.Store, c *fleet.Command, index uint32) {
	req := &rpc.DeliverRequest{
		Ticket: f.ticket, Index: index, Path: f.paths(c).Path(int(index)),
		Document: store.Content(c.Document), DocumentName: c.DocumentName, Parameters: c.Parameters, Operator: c.Operator,
	}
	if h := f.host(index); h.stale {
		req.Trust, h.asked = store.Trust().Raw(), store.Trust().Version
	}
	f.send(ctx, outcome{index: index, what: orderDeliver, stopped: c.Stopped()}, func(ctx context.Context) (*rpc.DeliverResponse, error) {
		return f.d.cfg.Deliver(ctx, c.Targets[index], req)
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
		req := &rpc.CancelRequest{Cancel: signed, Index: index, Path: f.paths(c).Path(int(index))}
		if h := f.host(index); h.stale {
			req.Trust, h.asked = store.Trust().Raw(), store.Trust().Version
		}
		f.send(ctx, outcome{index: index, what: orderCancel}, func(ctx context.Context) (*rpc.DeliverResponse, error) {
			return f.d.cfg.Cancel(ctx, c.Targets[index], req)
		})
	}
	return nil
}

// send calls one host in the background as soon as a delivery slot is free.
func (f *follower) send(ctx context.Context, o outcome, call func(context.Context) (*rpc.DeliverResponse, error)) {
	h := f.host(o.index)
	following := ctx
	ctx, stop := context.WithCancel(ctx)
	h.busy, h.stop = true, stop
	f.busy++
	f.wg.Go(func() {
		defer stop()
		select {
		case f.d.slots <- struct{}{}:
			ctx, cancel := context.WithTimeout(ctx, deliverTimeout)
			o.resp, o.err = call(ctx)
			cancel()
			<-f.d.slots
		case <-ctx.Done():
			o.err = ctx.Err()
		}
		select {
		case f.outcomes <- o:
		case <-following.Done(): // the follower has exited, and relayed outcomes may have filled the channel
		}
	})
}

// handleOutcome updates a host's state after an order completes.
func (f *follower) take(ctx context.Context, c *fleet.Command, o outcome) {
	h := f.host(o.index)
	h.busy = false
	if !o.carried {
		f.busy--
	}
	now := f.d.cfg.Now()
	answered := f.answered(ctx, c, h, o)
	h.took = h.took || answered
	switch {
	case o.by != "":
		h.by = o.by
	case answered && h.by != "": // the relay reported this host as unreachable
		f.d.blame(relay.Failure{Child: h.by, Why: missedHosts, Taken: 1}, c.ID)
		h.by = ""
	}
	if o.what != h.what {
		return // superseded; setOrder has scheduled the next send
	}
	switch {
	case h.missing && o.what == orderRelease, answered && h.missing && o.what == orderDeliver:
		h.missing, h.next = o.what == orderRelease, time.Time{} // deliver and then release without delay
	case answered:
		h.tidy = o.what == orderCancel
		if h.told && !h.queued && o.what == orderRelease {
			f.carriage.released(o.index)
		}
		h.next, h.backoff = now.Add(redeliver), firstRetry
	case o.carried:
		h.next = time.Time{} // retry directly without delay
	default:
		h.next = now.Add(h.backoff)
		h.backoff = min(2*h.backoff, lastRetry)
	}
}

// answered reports whether the host accepted the command or returned its result.
func (f *follower) answered(ctx context.Context, c *fleet.Command, h *host, o outcome) bool {
	if o.taken {
		return true
	}
	log := f.d.cfg.Logger.With("command", c.ID, "node", c.Targets[o.index])
	if o.err != nil {
		log.Debug("host did not answer", "order", o.what, "err", o.err)
		return false
	}
	switch o.resp.State {
	case rpc.DeliverAccepted:
		f.d.heard(c, o.index, fleet.InProgress, o.resp.Reason)
		return true
	case rpc.DeliverStaged:
		f.d.heard(c, o.index, fleet.Staged, "")
		h.waits, h.queued = o.what == orderDeliver && o.stopped, o.what == orderRelease
		return o.what == orderDeliver // a release is resent until the command starts
	case rpc.DeliverNotHere:
		h.missing = true
		log.Info("host cannot start a command that it has not received", "reason", o.resp.Reason)
	case rpc.DeliverDone, rpc.DeliverRefused:
		if len(o.resp.Result) == 0 {
			// An unsigned refusal is not final: the host's trust.json or clock may be behind. Retry with
			// our trust.json.
			h.stale, h.said = true, saying("refused: ", o.resp.Reason)
			log.Warn("host refused command without a signed result, retrying", "order", o.what, "reason", o.resp.Reason)
			return false
		}
		if err := f.d.submit(ctx, c, c.Targets[o.index], o.resp.Result, o.resp.Detail, nil); err != nil {
			log.Warn("failed to accept result from host", "order", o.what, "err", err)
			return false
		}
		return true
	case rpc.DeliverNotReady:
		h.stale, h.said = true, saying("not ready: ", o.resp.Reason)
		log.Debug("host is not ready", "reason", o.resp.Reason)
	}
	return false
}

// recordAccepted records that a host has the command, and any reason for a delayed start,
// unless its row already shows this.
func (d *Dispatcher) heard(c *fleet.Command, index uint32, said fleet.InvocationState, why string) {
	if row := d.cfg.Store().Invocation(c.ID, index); row != nil && c.Hear(row.State, said) != row.State {
		d.coll.mark(c, index, said, why)
	}
}

// refusalText formats a host's refusal for display, as valid UTF-8 of limited length.
func saying(state, reason string) string {
	text := state + strings.ToValidUTF8(reason, "?")
	return strings.ToValidUTF8(text[:min(len(text), entry.MaxSaidText)], "") // drops a character that the cut splits
}
