package setup

import (
	"testing"

	"fleet/node/cluster/enrollment"
	"fleet/node/system/service"
)

func TestUnsafeRemovalsAreRefused(t *testing.T) {
	for name, c := range map[string]struct{ voter, foreign, force, refused bool }{
		"ordinary host":               {},
		"voter":                       {voter: true, refused: true},
		"voter, forced":               {voter: true, force: true},
		"custom service file, forced": {foreign: true, force: true, refused: true},
	} {
		r := Removal{Host: new(enrollment.Fleet), Voter: c.voter, Status: service.Status{Running: true, Foreign: c.foreign}, socket: t.TempDir()}
		if err := r.Check(t.Context(), c.force); (err != nil) != c.refused {
			t.Errorf("%s: got %v, want refused %t", name, err, c.refused)
		}
	}
}
