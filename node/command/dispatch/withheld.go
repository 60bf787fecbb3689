package dispatch

import (
	"context"
	"maps"
	"math/rand/v2"
	"slices"
	"time"

	"fleet/node/fleet"
	"fleet/node/peer/rpc"
	"fleet/node/trust/ticket"
)

const (
	// withheldAfter is how long the leader has to bring a cancel before the other
	// voters do so too, each at a time of its own up to twice that.
	withheldAfter = 10 * time.Second

	withheldCheck = time.Second
	maxWithheld   = 100 // cancels that one voter has under way, and begins in a second

	// A host that does not answer is asked again after these times.
	firstWithheld = 30 * time.Second
	lastWithheld  = 10 * time.Minute
)

// doubtful is a target that was cancelled and has not ended.
type doubtful struct {
	command fleet.CommandID
	index   uint32
}

// doubt is what a voter that does not lead knows of one.
type doubt struct {
	due     time.Time
	backoff time.Duration
	busy    bool
	told    bool // it has answered: it knows
}

// BringCancels brings hosts what an operator cancelled and the leader does not seem
// to: it may be sick, or stolen. Every voter does so from its own state, while it
// does not lead, until ctx ends. Beside a leader that does its part this costs one
// message to each host that takes longer than some seconds to end a command, and
// now and then one to those that are off.
func (d *Dispatcher) BringCancels(ctx context.Context, leads func() bool) error {
	doubts := map[doubtful]*doubt{}
	type answer struct {
		of   doubtful
		told bool
	}
	answers := make(chan answer, maxWithheld)
	busy := 0
	defer func() {
		for ; busy > 0; busy-- {
			<-answers
		}
	}()
	tick := time.NewTicker(withheldCheck)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case a := <-answers:
			busy--
			if x := doubts[a.of]; x != nil {
				x.busy, x.told = false, a.told
				x.due, x.backoff = d.cfg.Now().Add(x.backoff), min(2*x.backoff, lastWithheld)
			}
			continue
		case <-tick.C:
		}
		if leads() {
			clear(doubts)
			continue
		}
		for id, indexes := range d.withheld(doubts, maxWithheld-busy) {
			for node, req := range d.cancels(id, indexes) {
				of := doubtful{id, req.Index}
				doubts[of].busy = true
				busy++
				go func() { // awaited above
					ctx, cancel := context.WithTimeout(ctx, deliverTimeout)
					defer cancel()
					resp, err := d.cfg.Cancel(ctx, node, req)
					answers <- answer{of, err == nil && (resp.State == rpc.DeliverAccepted || len(resp.Result) > 0)}
				}()
			}
		}
	}
}

// withheld brings doubts up to date and gives some that are due, at most so many,
// by command.
func (d *Dispatcher) withheld(doubts map[doubtful]*doubt, most int) map[fleet.CommandID][]uint32 {
	store, now := d.cfg.Store(), d.cfg.Now()
	open := map[doubtful]bool{}
	var due []doubtful
	for _, c := range store.OpenCommands() {
		if c.Count(fleet.CancelPending, fleet.CancelInProgress) == 0 {
			continue
		}
		for _, row := range store.Invocations(c.ID) {
			if !row.State.Cancelling() {
				continue
			}
			of := doubtful{c.ID, row.Index}
			open[of] = true
			x := doubts[of]
			if x == nil {
				x = &doubt{due: now.Add(withheldAfter + rand.N(withheldAfter)), backoff: firstWithheld}
				doubts[of] = x
			}
			if !x.busy && !x.told && !now.Before(x.due) {
				due = append(due, of)
			}
		}
	}
	maps.DeleteFunc(doubts, func(of doubtful, _ *doubt) bool { return !open[of] })
	// Each voter in an order of its own: together they are done sooner.
	rand.Shuffle(len(due), func(i, j int) { due[i], due[j] = due[j], due[i] })
	some := map[fleet.CommandID][]uint32{}
	for _, of := range due[:min(len(due), most)] {
		some[of.command] = append(some[of.command], of.index)
	}
	return some
}

// cancels are the requests that tell targets of a command that it is cancelled
// there.
func (d *Dispatcher) cancels(id fleet.CommandID, indexes []uint32) map[fleet.NodeID]*rpc.CancelRequest {
	slices.Sort(indexes)
	c := d.cfg.Store().Command(id)
	if c == nil {
		return nil
	}
	signed, err := d.cfg.SignCancel(c, indexes)
	if err != nil {
		d.cfg.Logger.Debug("cancel not brought", "command", id, "err", err) // it has ended, or this host does not vote
		return nil
	}
	tree := ticket.NewTree(c.Targets)
	reqs := map[fleet.NodeID]*rpc.CancelRequest{}
	for _, index := range indexes {
		reqs[c.Targets[index]] = &rpc.CancelRequest{Cancel: signed, Index: index, Path: tree.Path(int(index))}
	}
	d.cfg.Logger.Info("cancel brought, which the leader did not see to its end", "command", id, "targets", len(indexes))
	return reqs
}
