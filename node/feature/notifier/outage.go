package notifier

// Events normally come from the audit trail, and the leader sends them. During an outage, such as the
// loss of the quorum, nothing can be added to the trail. The start and end of an outage are therefore
// sent directly to the notifications' sinks.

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

// outageState is whether the fleet is in an outage.
type outageState bool

const (
	fleetDown outageState = true
	fleetUp   outageState = false
)

// Run reports outages to the notifications that this voter last knew. Voters cannot agree on a
// sender without a quorum, so each one sends.
func (n *Notifier) Run(ctx context.Context) error {
	var wg sync.WaitGroup
	defer wg.Wait()
	for {
		w := n.awaitStable(ctx, fleetDown)
		if ctx.Err() != nil {
			return nil
		}

		outage, end := context.WithCancel(ctx)
		since := n.host.Stamp().Add(-outageAfter)
		for _, d := range n.host.Store().Deliveries() {
			wg.Go(func() { n.reportOutage(ctx, outage.Done(), d.Name, *w, since) })
		}

		n.awaitStable(ctx, fleetUp)
		end()
	}
}

// awaitStable waits until the fleet has been in a state for outageAfter without a break, or ctx
// ends. It returns the warning of the last poll, which is nil if the fleet is up.
func (n *Notifier) awaitStable(ctx context.Context, want outageState) (w *fleet.Warning) {
	var lasted time.Duration
	for lasted <= outageAfter && sleep.For(ctx, outagePoll) {
		w = n.cfg.Outage()
		if outageState(w != nil) == want {
			lasted += outagePoll
		} else {
			lasted = 0
		}
	}
	return w
}

// reportOutage sends an outage to one notification, and its end once over is closed.
func (n *Notifier) reportOutage(ctx context.Context, over <-chan struct{}, name string, w fleet.Warning, since time.Time) {
	const ongoing, resolved = false, true
	voter := n.host.Store().NodeName(n.host.ID())
	sender := &outageSender{
		notifier:  n,
		name:      name,
		raised:    events.Outage(voter, w, since, n.host.Stamp(), ongoing),
		over:      over,
		retryTime: rejectionWait,
	}

	sender.send(ctx, sender.raised)
	<-over
	if ctx.Err() == nil {
		sender.send(ctx, events.Outage(voter, w, since, n.host.Stamp(), resolved))
	}
}

// outageSender sends the two events of one outage to one notification.
type outageSender struct {
	notifier *Notifier
	name     string          // of the notification
	raised   fleet.Event     // the event for the start of the outage
	over     <-chan struct{} // closed when the outage ends

	// retryTime is what remains for the retries of both events. The cause of an outage can also
	// block the sink, so it runs down only after the outage.
	retryTime time.Duration
}

// send tries to deliver e until it succeeds, retryTime is used up, or ctx ends.
func (s *outageSender) send(ctx context.Context, e fleet.Event) {
	m := &sinks.Message{Events: []fleet.Event{e}}
	for attempt := 1; s.retryTime > 0; attempt++ {
		err := s.notifier.sendIfSelected(ctx, s.name, &s.raised, m)
		if err == nil {
			deferred, _ := m.Refused.Split()
			if len(deferred) == 0 {
				return
			}
			m.Only, m.Refused, err = deferred.Recipients(), nil, deferred.Err()
		}
		if !sleep.For(ctx, outageRetry) {
			return
		}
		if attempt == 1 {
			s.notifier.log.Error("cannot report an outage; retrying", "name", s.name, "err", errorText(err))
		}

		select {
		case <-s.over:
			// Deferred recipients must not keep the others waiting for the end, which mentions the start.
			if len(m.Only) > 0 && e.ID == s.raised.ID {
				return
			}
			s.retryTime -= outageRetry
		default:
		}
	}
}

// sendIfSelected sends m if the notification's filter matches raised. A notification that gets the
// start of an outage thus also gets its end.
func (n *Notifier) sendIfSelected(ctx context.Context, name string, raised *fleet.Event, m *sinks.Message) error {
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
	return r.sink.Send(ctx, m)
}
