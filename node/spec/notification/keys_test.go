package notification

import (
	"strings"
	"testing"

	"fleet/node/fleet"
)

func TestNotesOnPatternKeys(t *testing.T) {
	for pattern, want := range map[string]string{
		`{"detail": {"hostname": ["host4"]}}`:                               `no event has the field "hostname" in "detail"; did you mean "host-names"?`,
		`{"$or": [{"id": ["1"]}, {"detail.record.kind": ["read"]}]}`:        `no event has the field "kind" in "detail.record"; did you mean "Kind"?`,
		`{"detail": {"labels": {"env": ["prod"]}}}`:                         `"labels" misses failed commands, windows and rollouts; "host-labels" also matches those`,
		`{"detail": {"failure": [true], "host-labels": {"env": ["prod"]}}}`: "",

		`{"detail-type": ["Parameter Store Changed"], "source": ["aws.ssm"]}`:               `no event has the value "Parameter Store Changed" in "detail-type"; did you mean "Parameter Store Change"?`,
		`{"detail-type": ["Host State Change"], "source": ["aws.ssm"]}`:                     `no selected event has the value "aws.ssm" in "source"; expected fleet`,
		`{"$or": [{"id": ["1"]}, {"detail.compliance-status": ["NON_COMPLIANT"]}]}`:         `no selected event has the value "NON_COMPLIANT" in "detail.compliance-status"; did you mean "non_compliant"?`,
		`{"detail-type": [{"prefix": "Maintenance"}], "detail": {"status": ["Failed"]}}`:    `no selected event has the value "Failed" in "detail.status"; did you mean "FAILED"?`,
		`{"detail-type": [{"prefix": "EC2 Automation"}], "detail": {"status": ["Failed"]}}`: `no selected event has the value "Failed" in "detail.status"; these events have no such field`,
		`{"detail": {"status": ["Failed", "FAILED", {"prefix": "x"}]}}`:                     "",
	} {
		if got := strings.Join(Notes(&fleet.Notification{Pattern: pattern}), "\n"); got != want {
			t.Errorf("%s: got %s", pattern, got)
		}
	}
}

// A condition whose type differs from that of its field never matches, and gets a note.
func TestNotesOnPatternTypes(t *testing.T) {
	for pattern, want := range map[string]string{
		`{"detail": {"failure": ["true"]}}`:                     `"detail.failure" never matches the string "true"; write true or false, without quotes`,
		`{"$or": [{"id": ["1"]}, {"detail.exit-code": ["1"]}]}`: `"detail.exit-code" never matches the string "1"; write a number, without quotes`,
		`{"detail": {"host-labels": {"port": [8080]}}}`:         `"detail.host-labels.port" never matches the number 8080; put the value in quotes`,
		`{"detail": {"host-labels": ["env=prod"]}}`:             `"detail.host-labels" never matches the string "env=prod"; name one of its fields, as in {"KEY": ["VALUE"]}`,
		`{"detail": {"host-names": {"prefix": ["db"]}}}`:        `"detail.host-names" is a string, so it has no field "prefix"; put values and operators in brackets`,

		`{"detail": {"failure": [true], "exit-code": [1, {"numeric": [">", 2]}], "host-labels": {"port": ["8080"]}}}`: "",
	} {
		if got := strings.Join(Notes(&fleet.Notification{Pattern: pattern}), "\n"); got != want {
			t.Errorf("%s: got %q, want %q", pattern, got, want)
		}
	}
}
