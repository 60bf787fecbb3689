package commands

import (
	"strings"
	"testing"
	"time"

	"fleet/node/fleet"
	"fleet/node/sim"
)

// No voter has a recording. The error says so only while all voters answer. Otherwise it names the
// voters that may have it.
func TestReplayNamesMissingVoters(t *testing.T) {
	t.Parallel()
	sim.Run(t, 3, 1, sim.Options{}, func(f *sim.Fleet) {
		expect := func(want ...string) {
			f.T.Helper()
			c := f.Client()
			defer c.Close()
			_, err := c.Recording(f.T.Context(), "6d5f1bb4-0000-4000-8000-000000000001")
			for _, text := range want {
				if fleet.KindOf(err) != fleet.NotFound || !strings.Contains(err.Error()+fleet.HintOf(err), text) {
					f.T.Errorf("got %v with the hint %q, want NotFound with %q", err, fleet.HintOf(err), text)
				}
			}
		}

		expect("has no recording")

		b, _ := f.Backup()
		f.Crash("n3")
		time.Sleep(time.Minute)
		expect("is unavailable", "unreachable voters (n3)")

		f.Crash("n1")
		f.Crash("n2")
		f.Restore(b, "n4")
		time.Sleep(time.Minute)
		expect("is unavailable", "former voters (n1, n2, n3)", "recordings/6d5f1bb4")
	})
}
