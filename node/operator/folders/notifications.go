package folders

import (
	"bytes"
	"cmp"
	"context"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator/definitions"
	"fleet/node/operator/notifications"
	"fleet/node/spec/folder"
	"fleet/node/spec/notification"
)

// convertNotification is convertOwned for a notification.
func (r *Plan) convertNotification(ctx context.Context, api *client.Client, item *folder.Item, old *fleet.DefinitionView, state definitions.Status) (*folder.Item, error) {
	f, err := folder.ParseNotificationFile(item.Content)
	if err != nil {
		return nil, err
	}
	if statesNotification(f, old) && (f.Owner == "" || f.Owner == string(state.Owner)) {
		if state.Problem != "" && len(r.Changes) == 0 { // a change may be what fixes it
			r.warnf("for details: fleet notify show "+item.Name, "notification %s cannot send: %s", item.Name, state.Problem)
		}
		return asStored(item, old), nil
	}
	converted := *item
	converted.Attributes = definitions.OwnerAttributes(old, f.Owner)
	owner := definitions.SettleOwner(api, converted.Attributes)
	if converted.Content, err = notification.Encode(&f.Notification); err != nil {
		return nil, err
	}
	if f.Owner == "" && state.Owner != "" && state.Owner != owner {
		r.warnf("to keep one owner, name a service account as Owner in "+item.File, "notification %s: with this change it sends as %s instead of %s", item.Name, owner, state.Owner)
	}
	for _, note := range notification.Notes(&f.Notification) {
		r.warnf("", "notification %s: %s", item.Name, note)
	}
	return &converted, cmp.Or(definitions.Check(item.Type, item.Name, converted.Content, converted.Attributes), notifications.CheckSecrets(ctx, api, &f.Notification, owner))
}

// statesNotification reports whether a file has the content of a stored version.
func statesNotification(f *folder.NotificationFile, v *fleet.DefinitionView) bool {
	stored, err := notificationText(v.Bytes())
	return err == nil && bytes.Equal(stored, (&folder.NotificationFile{Notification: f.Notification}).Format())
}

// notificationText returns the stored form of a notification as a file.
func notificationText(content []byte) ([]byte, error) {
	n, err := notification.Parse(content)
	if err != nil {
		return nil, err
	}
	notification.Normalize(n)
	return (&folder.NotificationFile{Notification: *n}).Format(), nil
}

// exportNotification is exportWindow for a notification.
func exportNotification(v *fleet.DefinitionView, state definitions.Status, old *folder.Item) ([]byte, error) {
	owner := v.Attributes[fleet.OwnerAttribute]
	if old != nil {
		if f, err := folder.ParseNotificationFile(old.Content); err == nil && statesNotification(f, v) && (f.Owner == owner || f.Owner == string(state.Owner)) {
			return old.Content, nil
		}
	}
	n, err := notification.Parse(v.Bytes())
	if err != nil {
		return nil, err
	}
	return (&folder.NotificationFile{Owner: owner, Notification: *n}).Format(), nil
}
