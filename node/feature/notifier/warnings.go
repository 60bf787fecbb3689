package notifier

import (
	"fmt"
	"slices"
	"time"

	"fleet/node/cluster/control"
	"fleet/node/fleet"
)

// Codes of warnings.
const (
	WarnFailing = "NotificationFailing"
	WarnDropped = "NotificationDropped"
)

const (
	warnAfter   = time.Minute
	warnDropped = 24 * time.Hour
)

// FleetWarnings names the notifications that do not reach their sinks.
func (n *Notifier) FleetWarnings() (all []fleet.Warning) {
	store, now := n.host.Store().Snapshot(), n.host.Stamp().UnixNano()
	for _, d := range store.Deliveries() {
		version := store.Newest(fleet.NotificationType, d.Name)
		if version == nil {
			continue
		}
		warn := func(code, format string, args ...any) {
			all = append(all, fleet.Warning{Code: code, Message: "notification " + d.Name + fmt.Sprintf(format, args...), Remedy: "fleet notify show " + d.Name})
		}
		if _, err := control.PermitNotification(store.View, version, now); err != nil {
			warn(WarnFailing, " sends nothing: %v", err)
		} else if d.Error != "" && now-d.FailingSince >= int64(warnAfter) {
			warn(WarnFailing, " has been failing since %s: %s", formatTime(d.FailingSince), d.Error)
		}
		for _, f := range slices.Backward(d.Failures) {
			if f.Dropped && now-f.Until < int64(warnDropped) {
				warn(WarnDropped, " dropped a message at %s: %s", formatTime(f.Until), f.Error)
				break
			}
		}
	}
	return all
}

func formatTime(ns int64) string { return time.Unix(0, ns).UTC().Format("2006-01-02 15:04 UTC") }
