package associations

import (
	"testing"

	"fleet/node/fleet"
)

func TestOnlyACompleteCheckMeansNoChange(t *testing.T) {
	for _, c := range []struct {
		answer fleet.InvocationEvent
		want   Verdict
	}{
		{fleet.InvocationEvent{Status: "Success"}, NoChange},
		{fleet.InvocationEvent{Status: "Success", Stdout: fleet.OutputText{Truncated: true}}, NotChecked},
		{fleet.InvocationEvent{Status: "Success", OutputError: "deleted"}, NotChecked},
		{fleet.InvocationEvent{Status: "Failed", ReasonCode: fleet.HostTooOld}, NotChecked},
		{fleet.InvocationEvent{Status: "TimedOut", Reason: fleet.ReasonNotDelivered}, NotChecked},
		{fleet.InvocationEvent{Status: "TimedOut"}, CheckFailed},
	} {
		if got := previewOf(&c.answer); got.Status != c.want {
			t.Errorf("%+v: got %+v, want %s", c.answer, got, c.want)
		}
	}
}
