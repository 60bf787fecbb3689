package copying

import (
	"encoding/json"
	"fmt"
	"slices"
	"testing"

	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/protocol/filecopy"
	"fleet/raftfsm/entry"
)

func testHosts(n, sites int) (hosts []*Host) {
	for i := range n {
		hosts = append(hosts, &Host{
			InstanceId: fleet.NodeID(fmt.Sprintf("mi-%017x", i)), Name: fmt.Sprint("h", i),
			node: fleet.NodeView{Labels: map[string]string{siteLabel: fmt.Sprint(i % sites)}},
		})
	}
	return hosts
}

func binary(int) int { return 2 }

func TestPlanOfARetry(t *testing.T) {
	all := testHosts(8, 1)
	all[0].node.Reach, all[1].node.Role = fleet.ReachReverse, fleet.RoleNameVoter
	all[3].Status, all[4].Status, all[4].suspect, all[5].Status, all[6].Status = Failed, Copied, true, Copied, Copied
	_, hosts, _ := plan(all, binary)
	if got, want := operator.Map(hosts, func(h *Host) string { return h.Name }), []string{"h5", "h2", "h7", "h1", "h0"}; !slices.Equal(got, want) {
		t.Errorf("got %v, want %v: a finished host, the others, the voter, the outbound-only host", got, want)
	}
}

func TestLargestPlanFitsARequest(t *testing.T) {
	route, hosts, attached := plan(testHosts(10_000, 10_000), binary)
	_, parameters := (&filecopy.Order{Route: route}).Command()
	b, _ := json.Marshal([]any{parameters, operator.Map(hosts, func(h *Host) fleet.NodeID { return h.InstanceId })})
	if len(hosts) != maxHosts || len(attached) != maxAttached || len(b) > entry.MaxRequest-16<<10 {
		t.Errorf("got %d hosts, %d attached and %d bytes", len(hosts), len(attached), len(b))
	}
}

// TestModel checks the routes of large fleets, and logs the time that they imply for docs/reference/performance.md.
// A sender's link is shared equally, and each hop delays the manifest and one chunk. Disks and CPUs are ignored.
func TestModel(t *testing.T) {
	const size, perHop = 1 << 30, 256<<10 + 128<<10
	const lan, wan, lanTrip, wanTrip = 125e6, 12.5e6, 0.001, 0.05 // bytes per second, and seconds
	for _, sites := range []int{1, 10} {
		route, hosts, _ := plan(testHosts(3000, sites), binary)
		parent, siteOf := map[fleet.NodeID]fleet.NodeID{}, map[fleet.NodeID]int{filecopy.Client: 0}
		receivers, exits, entries := map[fleet.NodeID]float64{}, map[int]float64{}, 0
		for site := range route {
			for i, stop := range route[site].Stops {
				from := append(route.Sources(site, i), filecopy.Client)[0]
				parent[stop.ID], siteOf[stop.ID] = from, site
				if receivers[from]++; siteOf[from] != site {
					exits[siteOf[from]]++
					entries++
				}
			}
		}
		longest, busiest, deepest := 0.0, 0.0, 0
		for _, h := range hosts {
			delay, slowest, hops := 0.0, float64(lan), 0
			for id := h.InstanceId; id != filecopy.Client; id = parent[id] {
				rate, trip := lan/receivers[parent[id]], lanTrip
				if from := siteOf[parent[id]]; from != siteOf[id] {
					rate, trip = wan/exits[from], wanTrip
				}
				delay, slowest, hops = delay+perHop/rate+6*trip, min(slowest, rate), hops+1
			}
			longest, busiest, deepest = max(longest, delay+size/slowest), max(busiest, receivers[h.InstanceId]), max(deepest, hops)
		}
		if len(hosts) != 3000 || receivers[filecopy.Client] != 1 || busiest > 2 || entries != sites-1 {
			t.Errorf("%d sites: %d hosts, %v receivers of the client, %v of a host, %d links between sites", sites, len(hosts), receivers[filecopy.Client], busiest, entries)
		}
		remote := float64(len(hosts) - len(route[0].Stops))
		t.Logf("%d sites: %d hops, %.0f s; from one source: %.1f h", sites, deepest, longest, max(3000*size/lan, remote*size/wan)/3600)
	}
}

func TestFolderNames(t *testing.T) {
	hosts := testHosts(6, 1)
	hosts[1].Name, hosts[2].Name, hosts[3].Name, hosts[4].Name, hosts[5].Name = "db", "DB", "..", "h0/x", string(hosts[1].InstanceId)
	for h, got := range folderNames(hosts) {
		if h == hosts[0] && got != "h0" || h != hosts[0] && got != string(h.InstanceId) {
			t.Errorf("%q got the folder %q", h.Name, got)
		}
	}
}
