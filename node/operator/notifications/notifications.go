// Package notifications stores notifications, and reads the state of their delivery.
package notifications

import (
	"context"
	"fmt"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator/definitions"
	"fleet/node/spec/notification"
	"fleet/node/spec/window"
)

// Put stores a notification. owner names a service account, or the caller to take ownership.
// If owner is empty, a service account that owns the notification remains its owner; otherwise
// the caller becomes the owner.
func Put(ctx context.Context, api *client.Client, name string, n *fleet.Notification,
	owner fleet.OperatorName) (none definitions.PutResult, _ error) {
	content, err := notification.Encode(n)
	if err != nil {
		return none, err
	}

	version := definitions.Owned{
		Type:    fleet.NotificationType,
		Name:    name,
		Content: content,
		Status: func() (definitions.Status, error) {
			found, err := api.Notifications(ctx, name)
			if len(found) == 0 {
				return definitions.Status{}, err
			}
			return StatusOf(&found[0]), nil
		},
		Attributes: func(old *fleet.DefinitionView) (map[string]string, error) {
			attributes := definitions.OwnerAttributes(old, string(owner))
			newOwner := definitions.SettleOwner(api, attributes)
			return attributes, CheckSecrets(ctx, api, n, newOwner)
		},
	}
	return version.Put(ctx, api)
}

// CheckSecrets requires the secrets of a notification to exist.
func CheckSecrets(ctx context.Context, api *client.Client, n *fleet.Notification, owner fleet.OperatorName) error {
	for field, name := range notification.Secrets(n) {
		err := definitions.CheckSecret(ctx, api, name)
		if fleet.KindOf(err) == fleet.Denied && owner != api.Operator() { // the leader checks the owner's permissions
			err = nil
		}
		if err != nil {
			return window.InField(field, err)
		}
	}
	return nil
}

// StatusOf returns the status of a notification.
func StatusOf(v *fleet.NotificationView) definitions.Status {
	return definitions.Status{Owner: v.Owner, Problem: v.Problem}
}

// List returns the notifications that the caller can read, by name.
func List(ctx context.Context, api *client.Client) ([]fleet.NotificationView, error) {
	return api.Notifications(ctx, "")
}

// Test has every voter send a test event, and returns the notes.
func Test(ctx context.Context, api *client.Client, name string) ([]string, error) {
	sent, err := api.TestNotification(ctx, name)
	return sent.Notes, err
}

// State returns one notification. If there is none, the error suggests a similar name.
func State(ctx context.Context, api *client.Client, name string) (*fleet.NotificationView, error) {
	if err := window.CheckName(name); err != nil { // an empty name would match all
		return nil, err
	}
	found, err := api.Notifications(ctx, name)
	if err != nil {
		return nil, err
	}
	if len(found) == 0 {
		return nil, definitions.NotFound(ctx, api, fleet.NotificationType, name)
	}
	return &found[0], nil
}

// Problems names the notifications that cannot send. It returns none if they cannot be read.
func Problems(ctx context.Context, api *client.Client) (warnings []fleet.Warning) {
	all, _ := api.Notifications(ctx, "")
	for _, v := range all {
		if v.Problem != "" {
			warnings = append(warnings, fleet.Warning{
				Message: fmt.Sprintf("notification %s cannot send: %s", v.Name, v.Problem),
				Remedy:  "restore the dependency, update the notification to not use it, or delete the notification with: fleet notify rm " + v.Name,
			})
		}
	}
	return warnings
}
