package dispatch

import (
	"context"
	"maps"
	"math/rand/v2"
	"slices"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/sleep"
	"fleet/node/peer/rpc"
	"fleet/node/trust/ticket"
)

const (
	// withheldAfter is how long the other voters wait for the leader to deliver a cancel before
	// sending it themselves. Each adds random jitter of up to the same duration.
	withheldAfter = 10 * time.Second

	withheldCheck = time.Second
	maxWithheld   = 100 // per-voter limit on cancels in flight, and on cancels started per second

	// Initial and maximum retry backoff for a host that does not answer.
	firstWithheld = 30 * time.Second
	lastWithheld  = 10 * time.Minute
)

// cancelTarget identifies a canceled target that has not finished.
type cancelTarget struct {
	command fleet.CommandID
	index   uint32
}

// cancelRetry is a non-leader's retry state for one cancelTarget.
type cancelRetry struct {
	due     time.Time
	backoff sleep.Backoff
	busy    bool
	acked   bool // the host acknowledged the cancel
}

// DeliverCancels sends cancellations that the leader appears not to have delivered, because it
// may be faulty or compromised. Every voter runs it from its own state while it is not the
// leader, until ctx is done. With a healthy leader, it costs one message per host that takes
// more than a few seconds to stop, and occasional retries to offline hosts.
func (d *Dispatcher) DeliverCancels(ctx context.Context, isLeader func() bool) error {
	s := &cancelSender{d: d, retries: map[cancelTarget]*cancelRetry{}, answers: make(chan cancelAnswer, maxWithheld)}
	defer s.wait()

	tick := time.NewTicker(withheldCheck)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case a := <-s.answers:
			s.record(a)
		case <-tick.C:
			if isLeader() {
				clear(s.retries) // Lead delivers the cancellations
			} else {
				s.sendDue(ctx)
			}
		}
	}
}

// A cancelSender is the state of DeliverCancels. Its methods run on that goroutine.
type cancelSender struct {
	d        *Dispatcher
	retries  map[cancelTarget]*cancelRetry
	answers  chan cancelAnswer
	inFlight int // calls whose answer has not been received yet
}

type cancelAnswer struct {
	target cancelTarget
	acked  bool
}

// sendDue sends the cancellations that are due, in the background.
func (s *cancelSender) sendDue(ctx context.Context) {
	for id, indexes := range s.d.collectDueCancels(s.retries, maxWithheld-s.inFlight) {
		for node, req := range s.d.buildCancelRequests(id, indexes) {
			target := cancelTarget{command: id, index: req.Index}
			s.retries[target].busy = true
			s.inFlight++
			go func() { // awaited by wait
				acked := s.d.sendCancel(ctx, node, req)
				s.answers <- cancelAnswer{target: target, acked: acked}
			}()
		}
	}
}

// record ends a call, and sets when to repeat it if the host did not acknowledge it.
func (s *cancelSender) record(a cancelAnswer) {
	s.inFlight--
	retry := s.retries[a.target]
	if retry == nil {
		return // the target has finished, or this host has become the leader
	}

	retry.busy = false
	retry.acked = a.acked
	retry.due = s.d.cfg.Now().Add(retry.backoff.Next())
}

// wait returns when all calls in flight have ended.
func (s *cancelSender) wait() {
	for range s.inFlight {
		<-s.answers
	}
}

// sendCancel sends one cancellation and reports whether the host acknowledged it.
func (d *Dispatcher) sendCancel(ctx context.Context, node fleet.NodeID, req *rpc.CancelRequest) bool {
	ctx, cancel := context.WithTimeout(ctx, deliverTimeout)
	defer cancel()

	resp, err := d.cfg.Cancel(ctx, node, req)
	if err != nil {
		return false
	}
	return resp.State == rpc.DeliverAccepted || len(resp.Result) > 0
}

// collectDueCancels syncs retries with the state and returns up to limit targets that are due, grouped
// by command.
func (d *Dispatcher) collectDueCancels(retries map[cancelTarget]*cancelRetry, limit int) map[fleet.CommandID][]uint32 {
	store := d.cfg.Store()
	now := d.cfg.Now()

	open := map[cancelTarget]bool{}
	var due []cancelTarget
	for _, c := range store.OpenCommands() {
		if c.Count(fleet.CancelPending, fleet.CancelInProgress) == 0 {
			continue
		}
		for row := range store.EachInvocation(c.ID) {
			if !row.State.Cancelling() {
				continue
			}

			target := cancelTarget{c.ID, row.Index}
			open[target] = true
			retry := retries[target]
			if retry == nil {
				retry = &cancelRetry{due: now.Add(withheldAfter + rand.N(withheldAfter))}
				retry.backoff = sleep.Backoff{First: firstWithheld, Max: lastWithheld}
				retries[target] = retry
			}
			if !retry.busy && !retry.acked && !now.Before(retry.due) {
				due = append(due, target)
			}
		}
	}
	maps.DeleteFunc(retries, func(target cancelTarget, _ *cancelRetry) bool { return !open[target] })

	// Shuffle so that the voters cover different targets first and finish sooner.
	rand.Shuffle(len(due), func(i, j int) { due[i], due[j] = due[j], due[i] })
	some := map[fleet.CommandID][]uint32{}
	for _, target := range due[:min(len(due), limit)] {
		some[target.command] = append(some[target.command], target.index)
	}
	return some
}

// buildCancelRequests builds the signed cancel requests for the targets at indexes.
func (d *Dispatcher) buildCancelRequests(id fleet.CommandID, indexes []uint32) map[fleet.NodeID]*rpc.CancelRequest {
	slices.Sort(indexes)
	c := d.cfg.Store().Command(id)
	if c == nil {
		return nil
	}

	signed, err := d.cfg.SignCancel(c, indexes)
	if err != nil {
		// The command has ended, or this host is not a voter.
		d.cfg.Logger.Debug("failed to sign cancellation", "command", id, "err", err)
		return nil
	}

	tree := ticket.NewTree(c.Targets)
	reqs := map[fleet.NodeID]*rpc.CancelRequest{}
	for _, index := range indexes {
		reqs[c.Targets[index]] = &rpc.CancelRequest{Cancel: signed, Index: index, Path: tree.Path(int(index))}
	}
	d.cfg.Logger.Info("sending cancellation that the leader has not completed", "command", id, "targets", len(indexes))
	return reqs
}
