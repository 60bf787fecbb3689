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
	} {
		if got := strings.Join(Notes(&fleet.Notification{Pattern: pattern}), "\n"); got != want {
			t.Errorf("%s: got %s", pattern, got)
		}
	}
}
