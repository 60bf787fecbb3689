package notifier

import (
	"slices"
	"time"

	"fleet/node/cluster/statewriter"
	"fleet/node/fleet"
	"fleet/node/spec/warning"
)

const (
	warnAfter   = time.Minute
	warnDropped = 24 * time.Hour
)

// FleetWarnings names the notifications that do not reach their sinks. Package coverage
// reports those that are not permitted to send.
func (n *Notifier) FleetWarnings() (all []fleet.Warning) {
	store := n.host.Store().Snapshot()
	now := n.host.Stamp().UnixNano()
	for _, d := range store.Deliveries() {
		version := store.Newest(fleet.NotificationType, d.Name)
		if version == nil {
			continue
		}

		failing := d.Error != "" && now-d.FailingSince >= int64(warnAfter)
		if _, err := statewriter.PermitNotification(store.View, version, now); err == nil && failing {
			all = append(all, warning.NotificationFailing.With(d.Name, formatTime(d.FailingSince), d.Error))
		}

		for _, f := range slices.Backward(d.Failures) {
			if f.Dropped && now-f.Until < int64(warnDropped) {
				all = append(all, warning.NotificationDropped.With(d.Name, formatTime(f.Until), f.Error))
				break
			}
		}
	}
	return all
}

func formatTime(ns int64) string { return time.Unix(0, ns).UTC().Format("2006-01-02 15:04 UTC") }
