// Package notification validates notifications and decides which events they select.
package notification

import (
	"encoding/json"
	"iter"
	"net/url"
	"strings"

	"fleet/node/fleet"
	"fleet/node/lib/lazyregexp"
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

var secretReference = lazyregexp.New(`^\{\{ssm-secure:([a-zA-Z0-9_./-]+(?::[a-zA-Z0-9_.$-]+)?)\}\}$`)

// Reference returns the value of a field that refers to a secret parameter.
func Reference(name string) string { return "{{ssm-secure:" + name + "}}" }

// SecretName returns the parameter that a field refers to, or "" if it holds a plain value.
func SecretName(field string) string {
	if m := secretReference.FindStringSubmatch(field); m != nil {
		return m[1]
	}
	return ""
}

// WebURL returns the URL of a webhook or chat sink, or "" for other sinks.
func WebURL(n *fleet.Notification) string {
	switch {
	case n.Webhook != nil:
		return n.Webhook.URL
	case n.Slack != nil:
		return n.Slack.URL
	case n.Teams != nil:
		return n.Teams.URL
	}
	return ""
}

// RevealsSecret reports whether a message shows the value of a secret to a server that the owner chose.
func RevealsSecret(n *fleet.Notification) bool {
	for field := range Secrets(n) {
		switch field {
		case "Webhook.SigningKey", "S3.SecretKey", "ClientKey": // these only sign
		case "Proxy": // it goes to the server that it names
		case "Webhook.URL", "Slack.URL", "Teams.URL": // so do these, but a proxy can see them
			if n.Proxy != "" && n.Proxy != NoProxy {
				return true
			}
		default:
			return true
		}
	}
	return false
}

// Hosts yields the name of each field with a server or proxy, and the host in it. It skips a field that
// refers to a secret.
func Hosts(n *fleet.Notification) iter.Seq2[string, string] {
	fields := []namedField{{"Proxy", &n.Proxy}}
	switch {
	case n.Webhook != nil:
		fields = append(fields, namedField{"Webhook.URL", &n.Webhook.URL})
	case n.Slack != nil:
		fields = append(fields, namedField{"Slack.URL", &n.Slack.URL})
	case n.Teams != nil:
		fields = append(fields, namedField{"Teams.URL", &n.Teams.URL})
	case n.Mail != nil:
		fields = append(fields, namedField{"Mail.Server", &n.Mail.Server})
	case n.Syslog != nil:
		fields = append(fields, namedField{"Syslog.Server", &n.Syslog.Server})
	case n.S3 != nil:
		fields = append(fields, namedField{"S3.Endpoint", &n.S3.Endpoint})
	}

	return func(yield func(field, host string) bool) {
		for _, f := range fields {
			u, err := url.Parse(strings.TrimSpace(*f.text))
			if err == nil && u.Hostname() != "" && !yield(f.name, u.Hostname()) {
				return
			}
		}
	}
}

type namedField struct {
	name string
	text *string
}

func secretFields(n *fleet.Notification) []namedField {
	fields := []namedField{{"Proxy", &n.Proxy}, {"ClientKey", &n.ClientKey}}
	switch {
	case n.Webhook != nil:
		return append(fields,
			namedField{"Webhook.URL", &n.Webhook.URL},
			namedField{"Webhook.SigningKey", &n.Webhook.SigningKey},
			namedField{"Webhook.Authorization", &n.Webhook.Authorization})
	case n.Slack != nil:
		return append(fields, namedField{"Slack.URL", &n.Slack.URL})
	case n.Teams != nil:
		return append(fields, namedField{"Teams.URL", &n.Teams.URL})
	case n.Mail != nil:
		return append(fields, namedField{"Mail.Password", &n.Mail.Password})
	case n.S3 != nil:
		return append(fields, namedField{"S3.AccessKey", &n.S3.AccessKey}, namedField{"S3.SecretKey", &n.S3.SecretKey})
	}
	return fields
}

// SecretFields returns the fields that can refer to a secret.
func SecretFields(n *fleet.Notification) (fields []*string) {
	for _, f := range secretFields(n) {
		fields = append(fields, f.text)
	}
	return fields
}

// Secrets yields the name of each field that refers to a secret, with that parameter.
func Secrets(n *fleet.Notification) iter.Seq2[string, string] {
	return func(yield func(field, parameter string) bool) {
		for _, f := range secretFields(n) {
			if name := SecretName(*f.text); name != "" && !yield(f.name, name) {
				return
			}
		}
	}
}
