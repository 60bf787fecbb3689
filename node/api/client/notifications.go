package client

import (
	"context"
	"time"

	"fleet/node/fleet"
	"fleet/node/trust/ops"
)

// sinkTestTime is longer than the time that the voters give a sink.
const sinkTestTime = time.Minute

// Notifications returns the named notification with the state of its delivery, or all if
// name is empty. The list is empty if there is no such notification.
func (c *Client) Notifications(ctx context.Context, name string) ([]fleet.NotificationView, error) {
	var result fleet.DescribeNotificationsResult
	err := ops.DescribeNotifications.Call(ctx, c, fleet.DescribeNotificationsRequest{Name: name}, &result)
	return result.Notifications, err
}

// TestNotification has every voter send a test event to a notification's sink.
func (c *Client) TestNotification(ctx context.Context, name string) (result fleet.TestNotificationResult, _ error) {
	ctx, cancel := context.WithTimeoutCause(ctx, sinkTestTime, fleet.Errorf(fleet.Unknown, "timed out after %s", sinkTestTime))
	defer cancel()
	err := ops.TestNotification.Call(ctx, c, fleet.TestNotificationRequest{Name: name}, &result)
	return result, err
}
