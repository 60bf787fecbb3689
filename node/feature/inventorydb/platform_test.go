package inventorydb

import (
	"testing"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/spec/inventoryspec"
)

func TestOtherPlatformSurvivesARestart(t *testing.T) {
	h := newQuorumHost(t)
	f, stop := h.start(t)
	want := map[string]string{"Windows": "Windows", "MacOS": "MacOS", "Linux": "", "anything": ""}
	for platform := range want {
		h.enrol(t, platform, nil)
		list, packed := h.report(t, platform, map[string]inventoryspec.Content{"AWS:InstanceInformation": inventoryspec.Rows([]inventoryspec.Instance{{PlatformType: platform}})})
		testcheck.NoError(t, f.Take(t.Context(), list, packed))
	}
	for range 2 {
		if got := f.Platform(t.Context(), fleet.NodeIDOf(h.keys["Linux"].Public())); got != "Linux" {
			t.Errorf("before the first query, a Linux host has the platform %q", got)
		}
		h.want(t, f, "SELECT count(*) FROM instance", "", "4")
		for platform, want := range want {
			if got := f.OtherPlatform(fleet.NodeIDOf(h.keys[platform].Public())); got != want {
				t.Errorf("a host that reports %s has the platform %q, want %q", platform, got, want)
			}
		}
		stop()
		f, stop = h.start(t)
	}
}
