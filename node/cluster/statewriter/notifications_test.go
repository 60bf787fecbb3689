package statewriter

import (
	"testing"

	"fleet/node/fleet"
)

// No voter connects to its own addresses for a narrow owner, so such a notification of any sort is
// rejected. An owner who may define any notification can use them. Nothing is dialed here.
func TestNotificationsThatCanNeverSend(t *testing.T) {
	reader := &fleet.Operator{Name: "robot", May: []string{"Read"}}
	definer := &fleet.Operator{Name: "robot", May: []string{"Read", "DefineNotification"}}

	for name, test := range map[string]struct {
		fleet.Notification
		local bool
	}{
		"mail":    {fleet.Notification{Mail: &fleet.MailSink{Server: "smtp://LocalHost"}}, true},
		"webhook": {fleet.Notification{Webhook: &fleet.WebhookSink{URL: "http://127.0.0.1:8000/a"}}, true},
		"slack":   {fleet.Notification{Slack: &fleet.SlackSink{URL: "http://[::1]/a"}}, true},
		"teams":   {fleet.Notification{Teams: &fleet.TeamsSink{URL: "https://[fe80::1]/a"}}, true},
		"syslog":  {fleet.Notification{Syslog: &fleet.SyslogSink{Server: "udp://localhost"}}, true},
		"s3":      {fleet.Notification{S3: &fleet.S3Sink{Endpoint: "http://localhost:9000"}}, true},
		"proxy":   {fleet.Notification{Proxy: "http://localhost:3128", Mail: &fleet.MailSink{Server: "smtp://mail.example"}}, true},

		"another host": {fleet.Notification{Proxy: "none", Mail: &fleet.MailSink{Server: "smtp://192.0.2.1"}}, false},
		"a secret":     {fleet.Notification{Slack: &fleet.SlackSink{URL: "{{ssm-secure:localhost}}"}}, false},
	} {
		if err := CheckReach(&test.Notification, reader); (err != nil) != test.local {
			t.Errorf("%s, for a reader: got %v, want an error: %t", name, err, test.local)
		}
		if err := CheckReach(&test.Notification, definer); err != nil {
			t.Errorf("%s, with DefineNotification: got %v, want no error", name, err)
		}
	}
}
