package notifier

// A notification stops if its owner is removed, expires or loses a permission, or if one of its
// secrets is removed or unusable. It cannot deliver the warning about that, and its readers would take
// the silence for health. So the leader sends it one last message.
//
// The former owner may control the sink, and must gain nothing from that message. Its text is fixed.
// It goes only to an address that they may still reach, or to a mail server. It uses only values of
// secrets that they could read, and shows the sink no value that it has not received before.

import (
	"context"
	"errors"
	"slices"
	"time"

	"fleet/node/cluster/statewriter"
	"fleet/node/feature/events"
	"fleet/node/feature/sinks"
	"fleet/node/fleet"
	"fleet/node/spec/notification"
	"fleet/raftfsm/state"
)

// lastMessageWait is how long a last message is retried.
const lastMessageWait = 24 * time.Hour

// sendLastMessageIfDue makes one attempt, if the notification has stopped and has not reported that.
func (w *worker) sendLastMessageIfDue(ctx context.Context) {
	p := &w.progress
	stopped := w.route == nil && p.Error != ""
	reported := p.LastSent >= p.FailingSince // any other delivery would have ended the failure
	expired := w.host.Stamp().UnixNano()-p.FailingSince > int64(lastMessageWait)
	if !stopped || reported || expired {
		return
	}

	if err := w.sendLastMessage(ctx); err != nil {
		w.log.Debug("cannot report that a notification has stopped", "name", p.Name, "err", errorText(err))
		return
	}
	p.LastSent = w.host.Stamp().UnixNano()
	w.committedAt = time.Time{} // commit at once, so that a new leader does not repeat it
}

func (w *worker) sendLastMessage(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, testTime)
	defer cancel()

	name := w.progress.Name
	store := w.host.Store().Snapshot()
	version := store.Newest(fleet.NotificationType, name)
	if version == nil {
		return nil // it was deleted on purpose
	}
	r, err := w.lastPermittedRoute(store, version)
	if err != nil {
		return err
	}
	if slices.Contains(r.config.On, notification.Heartbeat) {
		return nil // the monitor would count the message as a heartbeat, and silence is its alarm
	}

	if r.revealsSecret && !w.hasSentOver(r) {
		return errors.New("the sink has never received its credentials")
	}

	owner, _ := store.ActiveOwner(version, w.host.Stamp().UnixNano()) // nil if they were removed
	confined := statewriter.IsConfined(owner) && !isDirectMail(r.config)
	sink, err := w.cfg.NewSink(sinks.Config{Notification: *r.config, Name: name, Fleet: store.Fleet().Name, Confined: confined})
	if err != nil {
		return err
	}
	defer sink.Close()

	event := events.Stopped(store.Fleet().ID, name, time.Unix(0, w.progress.FailingSince))
	return sink.Send(ctx, &sinks.Message{Events: []fleet.Event{event}})
}

// isDirectMail reports whether a notification connects straight to a mail server. Nothing is sent before
// that server's greeting, so even on the voter itself, no other service can be made to act.
func isDirectMail(n *fleet.Notification) bool {
	return n.Mail != nil && (n.Proxy == "" || n.Proxy == notification.NoProxy)
}

// hasSentOver reports whether the sink has accepted an event or a test with a route's secrets.
func (w *worker) hasSentOver(r *route) bool {
	tested, _ := w.tested.Load(r.name)
	return w.progress.LastSent > r.since || tested == r.since
}

// lastPermittedRoute returns a route whose secrets the owner could read. Its sink cannot be used.
func (w *worker) lastPermittedRoute(store *state.Store, version *fleet.DefinitionVersion) (*route, error) {
	if w.lastRoute != nil && w.lastRoute.version == version.N {
		return w.lastRoute, nil
	}

	// This leader never saw it work. The owner had the permissions when it was stored, and when it last sent.
	p, err := statewriter.StoppedNotification(store.View, version, max(version.Stamp, w.progress.LastSent))
	if err != nil {
		return nil, err
	}
	return w.newRoute(store, w.progress.Name, version, p)
}
