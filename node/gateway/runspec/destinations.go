package runspec

// The buckets, topics and log groups that commands, tasks and associations name. The leader's
// notifier serves them; see notification.Destinations.

import (
	"context"
	"fmt"

	"fleet/node/fleet"
	"fleet/node/gateway/awserr"
	"fleet/node/gateway/call"
	"fleet/node/gateway/shapes"
	"fleet/node/spec/notification"
)

// DestinationsNote is the note in the support table for an operation that accepts destinations.
const DestinationsNote = "See [output and notifications](aws.md#output-and-notifications)."

// DestinationsOf returns the stored form of the destinations among a value's fields, or "". It
// warns of those that no notification serves. recurs means that they belong to an association that
// hosts run on their own schedule.
func DestinationsOf(ctx context.Context, c *call.Call, fields any, recurs bool) (string, error) {
	d := shapes.Convert[notification.Destinations](fields)
	if shapes.Encode(d) == "{}" {
		return "", nil
	}

	// The notifications are needed only for the warnings, so a denial just makes those less certain.
	found, err := c.API.Notifications(ctx, "")
	if err != nil && awserr.KindOf(err) != fleet.Denied {
		return "", err
	}
	notifications := map[string]*fleet.Notification{}
	for _, v := range found {
		if v.Problem == "" {
			notifications[v.Name] = &v.Notification
		}
	}

	doubt := ""
	if err != nil || c.API.Limited() {
		doubt = ", judging by the notifications that you can read"
	}
	for _, gap := range d.Gaps(notifications, recurs) {
		c.Report(fmt.Sprintf("%s %s%s; %s", gap.Destination, gap.Reason, doubt, gap.Remedy))
	}
	return shapes.Encode(d), nil
}
