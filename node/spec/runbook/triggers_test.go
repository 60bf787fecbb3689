package runbook

import (
	"strings"
	"testing"

	"fleet/node/spec/notification"
)

func TestTriggerWarning(t *testing.T) {
	const never, address = "status warnings, denials and reads", "a trigger does not see a client's address"
	cases := map[string]string{
		`{"detail-type": [{"prefix": "Status"}], "detail": {"code": ["DiskFull"]}}`:          never,
		`{"detail": {"record": {"Kind": ["denial", "read"]}}}`:                               never,
		`{"$or": [{"detail-type": ["Status Warning"]}, {"detail.record.Kind": ["denial"]}]}`: never,
		`{"$or": [{"detail-type": ["Status Warning"]}, {"source": ["aws.ssm"]}]}`:            "",
		`{"detail-type": ["Status Warning", "Host State Change"]}`:                           "",
		`{"detail": {"record": {"Kind": ["change"]}}}`:                                       "",
		`{"detail": {"source-ip": [{"cidr": "10.0.0.0/8"}]}}`:                                address,
	}
	for _, preset := range notification.Presets {
		cases[preset.Pattern] = map[string]string{"warning": never, "denial": never}[preset.Name]
	}
	for text, want := range cases {
		rb, problems := Read([]byte(`{"schemaVersion": "0.3", "triggers": [{"pattern": ` + text + `}],
			"mainSteps": [{"name": "wait", "action": "aws:pause"}]}`))
		if rb == nil || len(problems) != min(len(want), 1) || want != "" && !strings.Contains(problems[0].Text, want) {
			t.Errorf("%s: got %v, want the warning %q", text, problems, want)
		}
	}
}

func TestTriggerWithSeveralPresets(t *testing.T) {
	rb, err := Parse([]byte(`{"schemaVersion": "0.3", "triggers": [{"on": ["host", "parameter"]}], "mainSteps": [{"name": "wait", "action": "aws:pause"}]}`))
	const want = `{"$or": [{"detail-type": ["Host State Change"]}, {"detail-type": ["Parameter Store Change", "Parameter Store Policy Action"]}]}`
	if err != nil || rb.Triggers[0].Pattern != want {
		t.Errorf("got %v, %v; want %s", rb, err, want)
	}
}
