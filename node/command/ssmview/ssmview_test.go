package ssmview

import (
	"testing"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/ssm"
)

func TestAllCommandFiltersMustMatch(t *testing.T) {
	for filter, want := range map[ssm.CommandFilter]bool{
		{Key: "InvokedAfter", Value: "2000-01-01T00:00:00Z"}:  true,
		{Key: "InvokedBefore", Value: "2000-01-01T00:00:00Z"}: false,
		{Key: "InvokedBefore", Value: "9999-12-31T00:00:00Z"}: true,
		{Key: "InvokedAfter", Value: "9999-12-31T00:00:00Z"}:  false,
		{Key: "InvokedAfter", Value: "1601-01-01T00:00:00Z"}:  true,
		{Key: "ExecutionStage", Value: "Complete"}:            true,
		{Key: "ExecutionStage", Value: "Executing"}:           false,
	} {
		keep, err := CommandFilter([]ssm.CommandFilter{{Key: "Status", Value: "Failed"}, filter}, true, nil)
		testcheck.NoError(t, err)
		if got := keep(&fleet.Command{Created: 1e18, Ended: 1e18}, "Failed"); got != want { // in 2001
			t.Errorf("%v: got %t, want %t", filter, got, want)
		}
	}
}
