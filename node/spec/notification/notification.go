// Package notification validates notifications and decides which events they select.
package notification

import (
	"regexp"

	"fleet/node/fleet"
	"fleet/node/lib/wire"
)

// Parse reads and checks the stored form of a notification.
func Parse(content []byte) (*fleet.Notification, error) {
	n := new(fleet.Notification)
	if err := wire.StrictJSON(content, n); err != nil {
		return nil, fleet.Errorf(fleet.Invalid, "cannot parse the notification: %v", err)
	}
	return n, nil
}

var secretReference = regexp.MustCompile(`^\{\{ssm-secure:([^{}\s]+)\}\}$`)

// SecretName returns the parameter that a field refers to, or "" if it holds a plain value.
func SecretName(field string) string {
	if m := secretReference.FindStringSubmatch(field); m != nil {
		return m[1]
	}
	return ""
}

// SecretFields returns the fields that can refer to a secret.
func SecretFields(n *fleet.Notification) []*string {
	fields := []*string{&n.Proxy}
	switch {
	case n.Webhook != nil:
		return append(fields, &n.Webhook.URL, &n.Webhook.SigningKey, &n.Webhook.Authorization)
	case n.Slack != nil:
		return append(fields, &n.Slack.URL)
	case n.Mail != nil:
		return append(fields, &n.Mail.Password)
	case n.S3 != nil:
		return append(fields, &n.S3.AccessKey, &n.S3.SecretKey)
	}
	return fields
}
