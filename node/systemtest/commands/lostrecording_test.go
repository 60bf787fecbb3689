package node

import (
	"strings"
	"testing"
	"time"

	"fleet/node/fleet"
)

func TestReplayNamesMissingVoters(t *testing.T) {
	t.Parallel()
	withWindows(t, 3, 1, simulationOptions{}, func(f *windowFleet) {
		expect := func(want ...string) {
			f.t.Helper()
			c := f.client()
			defer c.Close()
			_, err := c.Recording(f.t.Context(), "6d5f1bb4-0000-4000-8000-000000000001")
			for _, text := range want {
				if fleet.KindOf(err) != fleet.NotFound || !strings.Contains(err.Error()+fleet.HintOf(err), text) {
					f.t.Errorf("got %v, want %q", err, text)
				}
			}
		}
		expect("has no recording")
		b, _ := f.backup()
		f.crash("n3")
		time.Sleep(time.Minute)
		expect("is unavailable", "unreachable voters (n3)")
		f.crash("n1")
		f.crash("n2")
		f.restore(b, "n4")
		time.Sleep(time.Minute)
		expect("is unavailable", "former voters (n1, n2, n3)", "recordings/6d5f1bb4")
	})
}
