package raftfsm

import (
	"strings"
	"testing"

	"fleet/node/fleet"
	"fleet/raftfsm/entry"
)

func TestDefinitionContentInTheTrail(t *testing.T) {
	w, trail := auditedWorld(t)
	const typ = fleet.NotificationType
	for _, tc := range []struct{ typ, content, want string }{
		{typ, `{"On":["a","b"],"Webhook":{"URL":"https://h:8443/token","SigningKey":"{{ssm-secure:/k}}","Authorization":"token"},"CA":"PEM"}`,
			"Webhook.URL=https://h:8443/… On=a,b Webhook.SigningKey={{ssm-secure:/k}} Webhook.Authorization=(hidden) CA=(hidden)"},
		{typ, `{"Slack":{"\u0055RL":"HTTPS:\/\/u:token@[::1]?token"},"Proxy":"none"}`, "Slack.URL=HTTPS://[::1]/… Proxy=none"},
		{typ, `{"Slack":{"URL":"h/token"},"Proxy":"http://p#token"}`, "Slack.URL=(hidden) Proxy=http://p/…"},
		{typ, `{"Slack":{"URL":"{{ssm-secure:/url}}"}}`, "Slack.URL={{ssm-secure:/url}}"},
		{typ, `{"Mail":{"Server":"smtp+insecure://m:25","To":["a@b"]}}`, "Mail.Server=smtp+insecure://m:25 Mail.To=a@b"},
		{typ, `{"S3":{"Location":"s3://b/p","AccessKey":"token","Output":true}}`, "S3.Location=s3://b/p S3.Output=true S3.AccessKey=(hidden)"},
		{typ, `{"Webhook":"token","New":"token","On":7}`, ""},
		{fleet.FreezeType, `{"Periods":[]}`, `{"Periods":[]}`},
		{fleet.RecordingPolicyType, `{"All":true}`, `{"All":true}`},
	} {
		w.must(w.defineAs(tc.typ, "ops", []byte(tc.content), nil))
		if got := trail.take(t)[0].Detail["Content"]; got != tc.want {
			t.Errorf("%s: got %q, want %q", tc.content, got, tc.want)
		}
	}
}

func TestSinkLevelFieldsInTheTrail(t *testing.T) {
	content := []byte(`{"Teams":{"URL":"https://h/token"},"Syslog":{"Framing":"newline"},"ClientCert":"PEM","ClientKey":"token"}`)
	for level, want := range map[uint32]string{
		entry.Level6 - 1: "", entry.Level6: "Teams.URL=https://h/… Syslog.Framing=newline ClientCert=(hidden) ClientKey=(hidden)",
	} {
		if got := describeNotification(content, level); got != want {
			t.Errorf("level %d: got %q, want %q", level, got, want)
		}
	}
}

func FuzzOrigin(f *testing.F) {
	f.Add("user@host", "path")
	f.Fuzz(func(t *testing.T, host, path string) {
		got := origin("https://" + host + "/" + path)
		if rest := strings.TrimSuffix(strings.TrimPrefix(got, "https://"), "/…"); strings.ContainsAny(rest, "/?#@") {
			t.Errorf("got %q, want a host without a user, path or query", got)
		}
	})
}
