package notifier

import (
	"context"
	"slices"
	"time"

	"fleet/node/feature/events"
	"fleet/node/feature/sinks"
	"fleet/node/fleet"
	"fleet/node/spec/notification"
)

const heartbeatEvery = time.Minute

func (w *worker) hasHeartbeat() bool {
	return w.route != nil && slices.Contains(w.route.config.On, notification.Heartbeat)
}

// sendHeartbeatIfDue sends a heartbeat if one is due, and the fleet works. Heartbeats are never queued.
func (w *worker) sendHeartbeatIfDue(ctx context.Context) error {
	if !w.hasHeartbeat() || time.Now().Before(w.nextBeat) {
		return nil
	}

	ctx, cancel := context.WithTimeout(ctx, testTime)
	defer cancel()
	if outage := w.cfg.Outage(); outage != nil {
		return fleet.Errorf(fleet.NoQuorum, "%s", outage.Message)
	}
	store, err := w.host.Read(ctx) // fails on a leader that is cut off
	if err != nil {
		return err
	}

	event := events.Heartbeat(store.Fleet().ID, w.host.Stamp())
	if err := w.route.sink.Send(ctx, &sinks.Message{Events: []fleet.Event{event}}); err != nil {
		return err
	}

	w.nextBeat = time.Now().Add(heartbeatEvery)
	w.progress.Sent++
	w.progress.LastSent = w.host.Stamp().UnixNano()
	return nil
}
