package events

// Events that are sent without a line in the audit trail.

import (
	"fmt"
	"time"

	"fleet/node/fleet"
	"fleet/node/spec/warning"
)

// Heartbeat returns the event that shows an outside monitor that the fleet works.
func Heartbeat(id fleet.ID, now time.Time) fleet.Event {
	return envelope(fleet.DerivedID(string(id), now.String()), SourceFleet, TypeHeartbeat, now, nil, detail{
		"fleet-id": string(id), fleet.EventSummary: "The fleet has a quorum.", fleet.EventFailure: false,
	})
}

// Outage returns the event with which one voter reports that the log has stopped since a time,
// or that this is over.
func Outage(voter string, w fleet.Warning, since, now time.Time, over bool) fleet.Event {
	began := since.UTC().Format(time.RFC3339)
	status := "Raised"
	summary := fmt.Sprintf("Outage, as seen by voter %s since %s: %s; %s", voter, began, w.Message, w.Remedy)
	if over {
		status = "Cleared"
		summary = fmt.Sprintf("The outage that voter %s saw since %s is over.", voter, began)
	}

	return envelope(fleet.DerivedID(voter, began, status), SourceFleet, TypeWarning, now, nil, detail{
		"code":             w.Code,
		"severity":         string(warning.Critical),
		"status":           status,
		"message":          w.Message,
		"remedy":           w.Remedy,
		"reported-by":      voter,
		fleet.EventSummary: summary,
		fleet.EventFailure: !over,
	})
}

// Stopped returns the last message of a notification. It gives no reason, because the former owner
// may be the recipient.
func Stopped(id fleet.ID, notification string, since time.Time) fleet.Event {
	w := warning.NotificationDenied.With(notification, "its owner or one of its secrets was removed, has expired or has changed")
	summary := fmt.Sprintf("Notification %s has stopped, and reports nothing until it is repaired. See: %s", notification, w.Remedy)

	return envelope(fleet.DerivedID(string(id), notification, since.UTC().String()), SourceFleet, TypeWarning, since, nil, detail{
		"code":             w.Code,
		"severity":         string(warning.Problem),
		"status":           "Raised",
		"message":          w.Message,
		"remedy":           w.Remedy,
		"notification":     notification,
		fleet.EventSummary: summary,
		fleet.EventFailure: true,
	})
}
