package folder

import (
	"bytes"
	"encoding/json"

	"fleet/node/fleet"
	"fleet/node/lib/datafile"
	"fleet/node/spec/notification"
)

// A notification sends matching events to a destination, called a sink. Its file has the keys of
// fleet.Notification, and allows some shorter forms: Pattern can be a map instead of JSON text, a
// secret can be just the path of its parameter, and a sink can be just its URL.
//
//	kind: notification
//	On: [failure, host]
//	Webhook:
//	  URL: https://alerts.example.com/fleet
//	  SigningKey: /alerts/key
const kindNotification = "notification"

// NotificationFile is a parsed notification file.
type NotificationFile struct {
	Name         string // may be empty
	Owner        string // a service account, or empty
	Notification fleet.Notification
}

// ParseNotificationFile reads and checks a notification file in YAML or JSON.
func ParseNotificationFile(content []byte) (*NotificationFile, error) {
	f := new(NotificationFile)
	n := &f.Notification

	// Each entry has a key, with any aliases after "|", and the function that parses its value.
	fields := fieldTable{
		{"On", skipEmpty(parseInto(&n.On, textsOf))},
		{"Pattern|EventPattern", parseInto(&n.Pattern, patternFieldOf)},
		{"Webhook", parseInto(&n.Webhook, webhookOf)},
		{"Slack", parseInto(&n.Slack, slackOf)},
		{"Teams", parseInto(&n.Teams, teamsOf)},
		{"Mail|Email", parseInto(&n.Mail, mailOf)},
		{"Syslog", parseInto(&n.Syslog, syslogOf)},
		{"S3", parseInto(&n.S3, s3Of)},
		{"kind", ignored},
		{"Name", parseInto(&f.Name, stringOf)},
		{"Owner", parseInto(&f.Owner, stringOf)},
		{"Description", parseInto(&n.Description, stringOf)},
		{"CA", parseInto(&n.CA, stringOf)},
		{"ClientCert", parseInto(&n.ClientCert, stringOf)},
		{"ClientKey", parseInto(&n.ClientKey, stringOf)},
		{"Proxy", parseInto(&n.Proxy, stringOf)},
		{"Lead", parseInto(&n.Lead, stringOf)},
	}
	if err := parseKind(content, kindNotification, fields.read); err != nil {
		return nil, err
	}

	notification.Normalize(n)
	if err := notification.Check(n); err != nil {
		return nil, err
	}
	return f, nil
}

func webhookOf(_ string, v *value) (*fleet.WebhookSink, error) {
	s := new(fleet.WebhookSink)
	return s, readSink(v, &s.URL, fieldTable{
		{"Authorization", parseInto(&s.Authorization, stringOf)},
		{"SigningKey", parseInto(&s.SigningKey, stringOf)},
		{"URL", parseInto(&s.URL, stringOf)},
	})
}

func slackOf(_ string, v *value) (*fleet.SlackSink, error) {
	s := new(fleet.SlackSink)
	return s, readSink(v, &s.URL, fieldTable{{"URL", parseInto(&s.URL, stringOf)}})
}

func teamsOf(_ string, v *value) (*fleet.TeamsSink, error) {
	s := new(fleet.TeamsSink)
	return s, readSink(v, &s.URL, fieldTable{{"URL", parseInto(&s.URL, stringOf)}})
}

func mailOf(_ string, v *value) (*fleet.MailSink, error) {
	s := new(fleet.MailSink)
	return s, fieldTable{
		{"From", parseInto(&s.From, stringOf)},
		{"Password", parseInto(&s.Password, stringOf)},
		{"Server", parseInto(&s.Server, stringOf)},
		{"To", parseInto(&s.To, textsOf)},
		{"User", parseInto(&s.User, stringOf)},
	}.read(v)
}

func syslogOf(_ string, v *value) (*fleet.SyslogSink, error) {
	s := new(fleet.SyslogSink)
	return s, readSink(v, &s.Server, fieldTable{
		{"Framing", parseInto(&s.Framing, stringOf)},
		{"Server", parseInto(&s.Server, stringOf)},
	})
}

func s3Of(_ string, v *value) (*fleet.S3Sink, error) {
	s := new(fleet.S3Sink)
	return s, fieldTable{
		{"AccessKey", parseInto(&s.AccessKey, stringOf)},
		{"Endpoint", parseInto(&s.Endpoint, stringOf)},
		{"Location", parseInto(&s.Location, stringOf)},
		{"Output", parseInto(&s.Output, boolOf)},
		{"Recordings", parseInto(&s.Recordings, boolOf)},
		{"Inventory", parseInto(&s.Inventory, boolOf)},
		{"Region", parseInto(&s.Region, stringOf)},
		{"SecretKey", parseInto(&s.SecretKey, stringOf)},
	}.read(v)
}

// readSink reads a sink's fields, or only its address.
func readSink(v *value, address *string, fields fieldTable) error {
	if isText(v) {
		*address = v.Text
		return nil
	}
	return fields.read(v)
}

// patternFieldOf reads the key Pattern, whose value is a map, or a string that contains one.
func patternFieldOf(_ string, v *value) (string, error) {
	if isText(v) {
		return ParsePattern([]byte(v.Text))
	}
	return patternOf(v)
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
		return "", fleet.Errorf(fleet.Invalid, `%sa pattern must be an object such as {"source": ["aws.ssm"]}`, linePrefix(v))
	}
	return string(v.JSON()), nil
}

// Format returns the file as YAML. Patterns that differ only in spacing give the same file.
func (f *NotificationFile) Format() []byte {
	// The pattern is stored as JSON text. Write it as a nested map if it is valid.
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
		Pattern any `json:"Pattern,omitempty"` // hides Notification.Pattern
	}{
		Kind:         kindNotification,
		Name:         f.Name,
		Owner:        f.Owner,
		Notification: f.Notification,
		Pattern:      pattern,
	})
}
