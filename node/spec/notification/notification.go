// Package notification validates notifications and decides which events they select.
package notification

import (
	"encoding/json"
	"regexp"

	"fleet/node/fleet"
	"fleet/node/lib/wire"
)

// MaxContent limits the stored form of a notification, in bytes.
const MaxContent = 64 << 10

// Encode returns the stored form of a notification.
func Encode(n *fleet.Notification) ([]byte, error) { return json.Marshal(n) }

// Parse reads and checks the stored form of a notification.
func Parse(content []byte) (*fleet.Notification, error) {
	if len(content) > MaxContent {
		return nil, fleet.Errorf(fleet.TooLarge, "%d bytes exceed the limit of %d", len(content), MaxContent)
	}
	n := new(fleet.Notification)
	if err := wire.StrictJSON(content, n); err != nil {
		return nil, fleet.Errorf(fleet.Invalid, "cannot parse the notification: %v", err)
	}
	if err := Check(n); err != nil {
		return nil, err
	}
	return n, nil
}

var secretReference = regexp.MustCompile(`^\{\{ssm-secure:([a-zA-Z0-9_./-]+)\}\}$`)

// Reference returns the value of a field that refers to a secret parameter.
func Reference(name string) string { return "{{ssm-secure:" + name + "}}" }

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

// SecretNames returns the parameters that a notification refers to.
func SecretNames(n *fleet.Notification) (names []string) {
	for _, field := range SecretFields(n) {
		if name := SecretName(*field); name != "" {
			names = append(names, name)
		}
	}
	return names
}
