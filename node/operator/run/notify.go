package run

import (
	"context"
	"fmt"
	"strings"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator/notifications"
)

// checkNotify requires the command's notifications to exist, and warns of those that are failing.
func (c *Command) checkNotify(ctx context.Context, api *client.Client) (notes []string, _ error) {
	for _, name := range c.request.Notify {
		switch v, err := notifications.State(ctx, api, name); {
		case fleet.KindOf(err) == fleet.Denied: // using a notification does not require permission to read it
		case err != nil:
			return notes, fmt.Errorf("cannot notify %s: %w", name, err)
		case v.Problem != "" || v.Error != "":
			notes = append(notes, fmt.Sprintf("notification %s is failing, so the result will be delayed; see: fleet notify show %s", name, name))
		}
	}
	return notes, nil
}

// recipientNotes names where a repeated command sends its results. Someone else may have chosen that.
func recipientNotes(notify []string, destinations string) (notes []string) {
	if len(notify) > 0 {
		notes = append(notes, "like the original command, this one notifies "+strings.Join(notify, ", "))
	}
	if destinations != "" {
		notes = append(notes, "like the original command, this one sends its results to "+destinations)
	}
	return notes
}

// withoutDeleted drops the notifications that no longer exist.
func withoutDeleted(ctx context.Context, api *client.Client, names []string) (kept, notes []string) {
	for _, name := range names {
		if found, err := api.Notifications(ctx, name); err == nil && len(found) == 0 {
			notes = append(notes, fmt.Sprintf("notification %s was deleted, so it will not report the result", name))
		} else {
			kept = append(kept, name)
		}
	}
	return kept, notes
}
