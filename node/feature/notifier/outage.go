package notifier

import (
	"context"
	"sync"
	"time"

	"fleet/node/feature/events"
	"fleet/node/feature/sinks"
	"fleet/node/fleet"
	"fleet/node/lib/sleep"
)

const (
	outagePoll  = 5 * time.Second
	outageAfter = 30 * time.Second // outlasts an election; an outage must also be over for this long
	outageRetry = 20 * time.Second
)

// Run reports outages to the notifications that this voter last knew. Voters cannot agree on a
// sender without a quorum, so each one sends.
func (n *Notifier) Run(ctx context.Context) error {
	var wg sync.WaitGroup
	defer wg.Wait()
	for {
		w := n.await(ctx, true)
		if ctx.Err() != nil {
			return nil
		}

		outage, end := context.WithCancel(ctx)
		since := n.host.Stamp().Add(-outageAfter)
		for _, d := range n.host.Store().Deliveries() {
			wg.Go(func() { n.report(ctx, outage.Done(), d.Name, *w, since) })
		}

		n.await(ctx, false)
		end()
	}
}

// await waits until there has been an outage, or none, for outageAfter.
func (n *Notifier) await(ctx context.Context, outage bool) (w *fleet.Warning) {
	var lasted time.Duration
	for lasted <= outageAfter && sleep.For(ctx, outagePoll) {
		w = n.cfg.Outage()
		lasted += outagePoll
		if down := w != nil; down != outage {
			lasted = 0
		}
	}
	return w
}

// report sends an outage to one notification, and its end once over is closed. The cause of an
// outage can also block the sink, so it keeps trying for rejectionWait after the end.
func (n *Notifier) report(ctx context.Context, over <-chan struct{}, name string, w fleet.Warning, since time.Time) {
	voter := n.host.Store().NodeName(n.host.ID())
	raised := events.Outage(voter, w, since, n.host.Stamp(), false)

	left := rejectionWait // shared by both events; it runs down only after the outage
	deliver := func(e fleet.Event) {
		for logged := false; left > 0; logged = true {
			err := n.sendIfSelected(ctx, name, &raised, e)
			if err == nil || !sleep.For(ctx, outageRetry) {
				return
			}
			if !logged {
				n.log.Error("cannot report an outage; retrying", "name", name, "err", errorText(err))
			}
			select {
			case <-over:
				left -= outageRetry
			default:
			}
		}
	}

	deliver(raised)
	<-over
	if ctx.Err() == nil {
		deliver(events.Outage(voter, w, since, n.host.Stamp(), true))
	}
}

// sendIfSelected sends e to a notification that selects the event raised.
func (n *Notifier) sendIfSelected(ctx context.Context, name string, raised *fleet.Event, e fleet.Event) error {
	r, err := n.resolve(n.host.Store().Snapshot(), name, nil)
	if err != nil {
		return err
	}
	defer r.close()
	if !r.filter.Matches(raised) {
		return nil
	}

	ctx, cancel := context.WithTimeout(ctx, testTime)
	defer cancel()
	return r.sink.Send(ctx, &sinks.Message{Events: []fleet.Event{e}})
}
