package netcheck

import "testing"

func TestLost(t *testing.T) {
	all, outbound := Set{true, true, true, true}, Set{OutboundTCP: true, OutboundUDP: true}
	for name, c := range map[string]struct {
		before, after Report
		lost          bool
	}{
		"enough remain":  {Report{"a": all, "b": all, "c": all}, Report{"a": all, "b": all}, false},
		"port closed":    {Report{"a": all, "b": all}, Report{"a": all, "b": outbound}, true},
		"already closed": {Report{"a": outbound}, Report{"a": outbound}, false},
	} {
		if err := (Witnesses{Need: 2}).Lost(c.before, c.after); (err != nil) != c.lost {
			t.Errorf("%s: got %v, want lost %t", name, err, c.lost)
		}
	}
}
