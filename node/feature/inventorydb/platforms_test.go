package inventorydb

import (
	"strings"
	"testing"

	"fleet/node/fleet"
	"fleet/node/spec/inventoryspec"
)

func TestMixedPlatforms(t *testing.T) {
	h, f := formats(t, "dpkg", "app", "pkg")
	h.enrol(t, "win", nil)
	h.send(t, f, "win", parts{
		"AWS:Application":               one(inventoryspec.Application{Name: "Edge", Version: "99.0.1150.55", Manager: "windows"}),
		"AWS:Service":                   one(inventoryspec.Service{Name: "W32Time", Status: "Failed"}),
		"Fleet:Kernel":                  one(inventoryspec.Kernel{Release: "10.0.22631.999"}),
		inventoryspec.WindowsUpdateType: one(inventoryspec.WindowsUpdate{HotFixId: "KB1"}),
	})
	const others = " ?app ?dpkg ?pkg"
	for from, want := range map[string]string{
		"application WHERE name = 'edge' AND version BETWEEN '99.0.1150.9' AND '131.0'": "win",
		"application WHERE name = 'k' AND version > '9.5'":                              "app; dpkg; pkg",
		"application WHERE name = 'z' AND FullVersion > '1.3.1-1'":                      "dpkg",
		"kernel WHERE release BETWEEN '10.0.22621.5000' AND '10.0.22631.4460'":          "win" + others,
		"service WHERE name = 'w32time' AND status = 'failed'":                          "win" + others,
		"windows_update WHERE HotFixId = 'kb1'":                                         "win" + others,
	} {
		for _, day := range []string{"", "2026-12-20"} {
			h.want(t, f, "SELECT node FROM "+from+" ORDER BY 1", day, want)
		}
	}
	if u := h.query(t, f, fleet.QueryInventoryRequest{Query: "SELECT node FROM windows_update"}).Unknown; !strings.Contains(u[0].Problem, "requires Windows") {
		t.Errorf("unknown hosts: %v", u)
	}
}
