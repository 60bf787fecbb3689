package folder

import (
	"bytes"
	"encoding/json"
	"maps"
	"slices"

	"fleet/node/fleet"
	"fleet/node/lib/datafile"
	"fleet/node/spec/notification"
)

// A notification file has the keys of fleet.Notification. Pattern can be a map, a secret can be
// its path, and a sink can be its URL.
//
//	kind: notification
//	On: [failure, host]
//	Webhook:
//	  URL: https://alerts.example.com/fleet
//	  SigningKey: /alerts/key
const kindNotification = "notification"

// NotificationFile is what a notification file states.
type NotificationFile struct {
	Name         string // may be empty
	Owner        string // a service account, or empty
	Notification fleet.Notification
}

// ParseNotificationFile reads and checks a notification file in YAML or JSON.
func ParseNotificationFile(content []byte) (*NotificationFile, error) {
	f := new(NotificationFile)
	n := &f.Notification
	texts := map[string]*string{"Name": &f.Name, "Owner": &f.Owner, "Description": &n.Description, "CA": &n.CA, "Proxy": &n.Proxy, "Lead": &n.Lead}
	keys := []string{"On", "Pattern|EventPattern", "Webhook", "Slack", "Mail|Email", "Syslog", "S3", "kind", "Name", "Owner", "Description", "CA", "Proxy", "Lead"}
	err := parseKind(content, kindNotification, func(tree *value) error {
		return eachKey(tree, keys, func(key string, v *value) (err error) {
			switch {
			case key == "kind":
			case texts[key] != nil:
				*texts[key], err = stringOf(key, v)
			case key == "On":
				if !isEmpty(v) {
					n.On, err = textsOf(key, v)
				}
			case key == "Pattern" && isText(v):
				n.Pattern, err = ParsePattern([]byte(v.Text))
			case key == "Pattern":
				n.Pattern, err = patternOf(v)
			default:
				err = readSink(n, key, v)
			}
			return err
		})
	})
	if err != nil {
		return nil, err
	}
	notification.Normalize(n)
	if err := notification.Check(n); err != nil {
		return nil, err
	}
	return f, nil
}

func readSink(n *fleet.Notification, sink string, v *value) error {
	var fields map[string]any
	var address *string // what a single value sets
	switch sink {
	case "Webhook":
		s := new(fleet.WebhookSink)
		n.Webhook, address, fields = s, &s.URL, map[string]any{"URL": &s.URL, "SigningKey": &s.SigningKey, "Authorization": &s.Authorization}
	case "Slack":
		s := new(fleet.SlackSink)
		n.Slack, address, fields = s, &s.URL, map[string]any{"URL": &s.URL}
	case "Mail":
		s := new(fleet.MailSink)
		n.Mail, fields = s, map[string]any{"Server": &s.Server, "From": &s.From, "To": &s.To, "User": &s.User, "Password": &s.Password}
	case "Syslog":
		s := new(fleet.SyslogSink)
		n.Syslog, address, fields = s, &s.Server, map[string]any{"Server": &s.Server}
	case "S3":
		s := new(fleet.S3Sink)
		n.S3, fields = s, map[string]any{
			"Location": &s.Location, "Endpoint": &s.Endpoint, "Region": &s.Region, "AccessKey": &s.AccessKey, "SecretKey": &s.SecretKey,
			"Output": &s.Output, "Recordings": &s.Recordings,
		}
	}
	if address != nil && isText(v) {
		*address = v.Text
		return nil
	}
	return eachKey(v, slices.Sorted(maps.Keys(fields)), func(key string, v *value) (err error) {
		switch to := fields[key].(type) {
		case *string:
			*to, err = stringOf(key, v)
		case *bool:
			*to, err = boolOf(key, v)
		case *[]string:
			*to, err = textsOf(key, v)
		}
		return err
	})
}

// ParsePattern converts an event pattern in YAML or JSON to compact JSON. It does not check the operators.
func ParsePattern(text []byte) (string, error) {
	if !json.Valid(text) && bytes.ContainsAny(text, "“”‘") { // YAML would take them as part of a value
		return "", fleet.Errorf(fleet.Invalid, "invalid pattern: replace its curly quotes with straight ones")
	}
	tree, err := datafile.Parse(text, datafile.Options{MaxSize: MaxWindowFile})
	if err != nil {
		return "", fleet.Errorf(fleet.Invalid, "invalid pattern: %w", datafile.ExplainSpace(text, err))
	}
	return patternOf(tree)
}

func patternOf(v *value) (string, error) {
	if v.Kind != datafile.Map {
		return "", fleet.Errorf(fleet.Invalid, `%sa pattern must be an object such as {"source": ["aws.ssm"]}`, at(v))
	}
	return string(v.JSON()), nil
}

// Format returns the file as YAML. Patterns that differ only in spacing give the same file.
func (f *NotificationFile) Format() []byte {
	var pattern any
	if text := f.Notification.Pattern; json.Valid([]byte(text)) {
		pattern = json.RawMessage(text)
	} else if text != "" {
		pattern = text
	}
	return toYAML(struct {
		Kind  string `json:"kind"`
		Name  string `json:"Name,omitempty"`
		Owner string `json:"Owner,omitempty"`
		fleet.Notification
		Pattern any `json:"Pattern,omitempty"`
	}{kindNotification, f.Name, f.Owner, f.Notification, pattern})
}
