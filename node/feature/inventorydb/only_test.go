package inventorydb

import (
	"strings"
	"testing"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
)

// Only gives the same rows and evidence as excluding all other hosts, and never widens a scope.
func TestOnly(t *testing.T) {
	testcheck.Long(t)
	h, _, f, _ := twins(t, 2)
	id := func(name string) fleet.NodeID { return fleet.NodeIDOf(h.keys[name].Public()) }
	only, others := []fleet.NodeID{id("web1"), id("web-silent"), id("db0"), "no ' such\x00host"}, []fleet.NodeID{id("db1"), id("db2")}
	for prefix, scope := range map[string]*Scope{"none": nil, "all": h.scopeOf(""), "web": h.scopeOf("web")} {
		for _, view := range []string{"node", "report", "application", "custom_rack", "patch", "patch_summary", "patch_change"} {
			for _, req := range []fleet.QueryInventoryRequest{{}, {At: "2026-12-20"}, {Rewind: fleet.InstantOf(h.now.Add(-time.Hour).UnixNano())}} {
				req.Query, req.Exclude = "SELECT * FROM "+view+" ORDER BY 1, 2", others
				want := h.outcome(f, scope, req)
				req.Exclude, req.Only = nil, only
				if got := h.outcome(f, scope, req); got != want || !strings.Contains(got, `["web1"`) || strings.Contains(got, "db0") == (prefix == "web") {
					t.Errorf("scope %s, %+v:\ngot  %s\nwant %s", prefix, req, got, want)
				}
			}
		}
	}

	// A day has data even if the requested hosts were not in the fleet.
	req := fleet.QueryInventoryRequest{Query: "SELECT node FROM patch_summary", At: "2026-12-20", Only: []fleet.NodeID{"absent"}}
	if got, want := h.outcome(f, nil, req), `{"Columns":["node"],"Rows":[],"Hosts":0,"Unknown":[]}`; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}
