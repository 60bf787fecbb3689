package folders

import (
	"bytes"
	"cmp"
	"context"

	"fleet/node/fleet"
	"fleet/node/operator/definitions"
	"fleet/node/operator/notifications"
	"fleet/node/spec/folder"
	"fleet/node/spec/notification"
)

// convertNotification returns a notification's item as it would be stored.
func convertNotification(ctx context.Context, r *Plan, d pair) (*folder.Item, error) {
	f, err := folder.ParseNotificationFile(d.item.Content)
	if err != nil {
		return nil, err
	}

	keepsOwner := f.Owner == "" || f.Owner == string(d.state.Owner)
	if matchesNotification(f, d.stored) && keepsOwner {
		if d.state.Problem != "" && len(*d.planned) == 0 { // a planned change might fix the problem
			r.warnf("for details: fleet notify show "+d.item.Name, "notification %s cannot send: %s", d.item.Name, d.state.Problem)
		}
		return asStored(d.item, d.stored), nil
	}

	converted := *d.item
	converted.Attributes = definitions.OwnerAttributes(d.stored, f.Owner)
	owner := definitions.SettleOwner(d.api, converted.Attributes)
	converted.Content, err = notification.Encode(&f.Notification)
	if err != nil {
		return nil, err
	}

	if f.Owner == "" && d.state.Owner != "" && d.state.Owner != owner {
		r.warnf("to keep one owner, name a service account as Owner in "+d.item.File,
			"notification %s: with this change it sends as %s instead of %s", d.item.Name, owner, d.state.Owner)
	}
	for _, note := range notification.Notes(&f.Notification) {
		r.warnf("", "notification %s: %s", d.item.Name, note)
	}

	contentErr := definitions.Check(d.item.Type, d.item.Name, converted.Content, converted.Attributes)
	secretsErr := notifications.CheckSecrets(ctx, d.api, &f.Notification, owner)
	return &converted, cmp.Or(contentErr, secretsErr)
}

// matchesNotification reports whether a file has the content of a stored version.
func matchesNotification(f *folder.NotificationFile, v *fleet.DefinitionView) bool {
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

// exportNotification returns the file content for a stored notification. An existing file that
// is equivalent is kept as it is.
func exportNotification(_ context.Context, _ *Edit, d pair) ([]byte, error) {
	owner := d.stored.Attributes[fleet.OwnerAttribute]
	if d.item != nil {
		f, err := folder.ParseNotificationFile(d.item.Content)
		sameContent := err == nil && matchesNotification(f, d.stored)
		if sameContent && (f.Owner == owner || f.Owner == string(d.state.Owner)) {
			return d.item.Content, nil
		}
	}

	n, err := notification.Parse(d.stored.Bytes())
	if err != nil {
		return nil, err
	}
	return (&folder.NotificationFile{Owner: owner, Notification: *n}).Format(), nil
}
