package approvals

import (
	"strings"
	"testing"
	"time"

	"fleet/node/fleet"
)

func waiting(subject string) fleet.ExecutionView {
	return fleet.ExecutionView{ExecutionId: "id", Approval: &fleet.ApprovalView{Step: 2, Waiting: true, Subject: subject}}
}

var subjects = map[string]string{
	`{"Execution": "id", "Step": 2, "Message": "a"}`:                 "",
	`{"Execution": "id", "Step": 2, "Message": "a", "Message": "b"}`: "occurs twice",
	`{"Execution": "id", "Step": 2, "Commands": [{"Hidden": 1}]}`:    "unknown key",
	`{"Execution": "id", "Step": 2} {}`:                              "after the value",
	`{"Execution": "other", "Step": 2}`:                              "another request or step",
	`{"Execution": "id", "Step": 1}`:                                 "another request or step",
}

func TestParseAcceptsOnlyWhatItCanShow(t *testing.T) {
	for subject, want := range subjects {
		r, err := parse(waiting(subject))
		if want == "" && (err != nil || r.Subject.Message != "a") || want != "" && (err == nil || !strings.Contains(err.Error(), want)) {
			t.Errorf("%s: got %+v, %v; want the error %q", subject, r, err, want)
		}
	}
}

func FuzzParse(f *testing.F) {
	for subject := range subjects {
		f.Add(subject)
	}
	f.Fuzz(func(t *testing.T, subject string) {
		if r, err := parse(waiting(subject)); err == nil && subject != "" && r.Digest != fleet.Sum([]byte(subject)).String() {
			t.Errorf("the digest %q is not that of the bytes", r.Digest)
		}
	})
}

func TestExpiredRequestIsNotApproved(t *testing.T) {
	v := &fleet.ExecutionView{ExecutionId: "id", Status: fleet.ExecutionCutOff, Reason: "too late", Approval: &fleet.ApprovalView{
		Approvers: fleet.Approvers{Required: 1}, Answers: []fleet.AnswerView{{Person: "bob", Approved: true}}, // this approval had expired
	}}
	if err := Refusal(v); Approved(v) || err == nil || err.Error() != "request id ended as TimedOut: too late" {
		t.Errorf("approved: %t, refusal: %v", Approved(v), err)
	}
}

func TestLeaseNameIsValid(t *testing.T) {
	name := leaseName(fleet.OperatorName(strings.Repeat("a", 64)), strings.Repeat("r", 64), fleet.PublicKey{1})
	if _, err := fleet.ParseOperatorName(string(name)); err != nil {
		t.Error(err)
	}
}

// Only a request with the same reason and duration may find an approved lease.
func TestRepeatedRequestMatchesOnlyTheSameTerms(t *testing.T) {
	approved := &Request{Execution: fleet.ExecutionView{Seconds: 8 * 3600, Approval: &fleet.ApprovalView{Message: "restore"}}}

	for terms, want := range map[Terms]bool{
		{Reason: "restore", Duration: 8 * time.Hour}: true,
		{Reason: "restore", Duration: time.Hour}:     false,
		{Reason: "other", Duration: 8 * time.Hour}:   false,
	} {
		if got := terms.match(approved); got != want {
			t.Errorf("%+v matches: %t, want %t", terms, got, want)
		}
	}
}
