package cmdenv

import (
	"testing"

	"fleet/node/operator/targets"
)

func TestEmptyFlagsAreReportedInOrder(t *testing.T) {
	for range 200 {
		err := checkSelector(nil, &targets.Selector{Sets: []string{""}, Exclude: []string{""}})
		if err == nil || err.Error() != "--node is empty" {
			t.Fatalf("got %v, want the error for --node", err)
		}
	}
}
