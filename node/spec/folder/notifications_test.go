package folder

import (
	"reflect"
	"strings"
	"testing"

	"fleet/node/fleet"
)

var sameNotification = []string{
	`
kind: notification
On: [failure, host]
Pattern:
  detail: {count: [{numeric: ["<", 1.5]}], failure: [true], status: [null, "404"]}
Webhook:
  URL: https://a.example/x
  SigningKey: /k
`, `
on: Failures, host
event-pattern: '{"detail": {"count": [{"numeric": ["\u003c", 1.5]}], "failure": [true], "status": [null, "404"]}}'
webhook: {url: " https://a.example/x", signing_key: "{{ ssm-secure:/k }}"}
`,
}

func TestNotificationFile(t *testing.T) {
	want := fleet.Notification{
		On: []string{"failure", "host"}, Pattern: `{"detail":{"count":[{"numeric":["<",1.5]}],"failure":[true],"status":[null,"404"]}}`,
		Webhook: &fleet.WebhookSink{URL: "https://a.example/x", SigningKey: "{{ssm-secure:/k}}"},
	}
	for _, text := range append(sameNotification, string((&NotificationFile{Notification: want}).Format())) {
		if f, err := ParseNotificationFile([]byte(text)); err != nil || !reflect.DeepEqual(f.Notification, want) {
			t.Errorf("%s\ngot %+v, %v", text, f, err)
		}
	}
	for text, want := range map[string]string{
		"kind: window":          "expected notification",
		"On: host":              "exactly one of",
		"Webhok: https://a":     "did you mean Webhook",
		"Mail: o@a":             "expected a map",
		"Pattern: '{a: [“b”]}'": "curly quotes",
		"Pattern: [a]":          "must be an object",
		"Slack: {URL: [a]}":     "URL must be a string",
		"Webhook: {URL: 'https://a', SigningKey: hunter2}": "expected a secret",
	} {
		if _, err := ParseNotificationFile([]byte(text)); err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "hunter2") {
			t.Errorf("%s: got %v, want %s", text, err, want)
		}
	}
}

func FuzzNotificationFile(f *testing.F) {
	for _, text := range sameNotification {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		file, err := ParseNotificationFile([]byte(text))
		if err != nil {
			return
		}
		if again, err := ParseNotificationFile(file.Format()); err != nil || !reflect.DeepEqual(file, again) {
			t.Errorf("%s\ngot %+v, %v", file.Format(), again, err)
		}
	})
}
