package gateway

// The buckets, topics and log groups that commands, tasks and associations name. The leader's
// notifier serves them; see notification.Destinations.

import (
	"context"
	"fmt"

	"fleet/node/fleet"
	"fleet/node/spec/notification"
)

const destinationsNote = "See [output and notifications](../automate/aws-api.md#output-and-notifications)."

// destinationsOf returns the stored form of the destinations among a value's fields, or "". It
// warns of those that nothing serves.
func (c *call) destinationsOf(ctx context.Context, fields any, recurs bool) (string, error) {
	d := convert[notification.Destinations](fields)
	if encode(d) == "{}" {
		return "", nil
	}

	found, err := c.api.Notifications(ctx, "")
	if err != nil && kindOf(err) != fleet.Denied {
		return "", err
	}
	notifications := map[string]*fleet.Notification{}
	for _, v := range found {
		if v.Problem == "" {
			notifications[v.Name] = &v.Notification
		}
	}

	doubt := ""
	if err != nil || c.api.Limited() {
		doubt = ", judging by the notifications that you can read"
	}
	for _, gap := range d.Gaps(notifications, recurs) {
		c.report(fmt.Sprintf("%s %s%s; %s", gap.Destination, gap.Reason, doubt, gap.Remedy))
	}
	return encode(d), nil
}
