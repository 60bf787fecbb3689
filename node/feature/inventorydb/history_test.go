package inventorydb

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/testcheck"
	"fleet/node/peer/rpc/rpctest"
)

// A new voter, or one that lost its files, imports the leader's history. A corrupt copy from
// the leader changes nothing.
func TestHistoryOfANewVoter(t *testing.T) {
	leader := newQuorumHost(t)
	leader.enrol(t, "web1", nil)
	leader.enrol(t, "other", nil)
	f, _ := leader.start(t)
	leader.packages(t, f, "web1", "openssl=3.0.9-1")
	leader.now = leader.now.Add(24 * time.Hour)
	leader.packages(t, f, "web1", "openssl=3.0.13-1")
	leader.now = leader.now.Add(24 * time.Hour)
	leader.packages(t, f, "web1", "openssl=3.0.17-1", "bash=5.2-1")

	net := &rpctest.Net{}
	const id = fleet.NodeID("mi-00000000000000001")
	net.Serve(t, id, f.Answer)
	joins := func() (*quorumHost, *DB, func()) {
		voter := newQuorumHost(t)
		voter.store, voter.now, voter.leader = leader.store, leader.now, id
		voter.rpc = net.Client(t, identity.Peer{Role: fleet.RoleQuorum, Node: "mi-00000000000000002"})
		g, stop := voter.start(t)
		return voter, g, stop
	}
	const all = "SELECT name, FullVersion FROM application ORDER BY 1"
	until := func(voter *quorumHost, g *DB) {
		t.Helper()
		for deadline := time.Now().Add(20 * time.Second); time.Now().Before(deadline); time.Sleep(20 * time.Millisecond) {
			if r, err := voter.ask(g, all, ""); err == nil && len(r.Rows) == 2 {
				break
			}
		}
		voter.want(t, g, all, "", "bash 5.2-1; openssl 3.0.17-1 ?other")
	}
	voter, g, stop := joins()
	until(voter, g)
	voter.want(t, g, all, "2026-12-20", "openssl 3.0.9-1 ?other")
	voter.want(t, g, all, "2026-12-21", "openssl 3.0.13-1 ?other")
	if used := g.Used(); used < 100<<10 {
		t.Errorf("the files take %d bytes", used)
	}
	stop()
	testcheck.NoError(t, os.RemoveAll(voter.File("facts")))
	g, _ = voter.start(t)
	until(voter, g)
	voter.want(t, g, all, "2026-12-20", "openssl 3.0.9-1 ?other")

	testcheck.NoError(t, os.WriteFile(f.copies()[0], []byte("no database"), 0o600))
	voter, g, _ = joins()
	until(voter, g)
	voter.want(t, g, all, "2026-12-20", " ?other ?web1")
	if left, _ := filepath.Glob(voter.File("facts/other*")); len(left) > 0 {
		t.Errorf("left behind: %q", left)
	}
}

// When the files exceed a quarter of the disk budget, the older half of the history is dropped
// and reported as unknown.
func TestHistoryWithinTheBudget(t *testing.T) {
	testcheck.Long(t)
	h := newQuorumHost(t)
	h.enrol(t, "web1", nil)
	f, _ := h.start(t)
	change := func(day int) {
		t.Helper()
		packages := make([]string, 1000)
		for i := range packages {
			packages[i] = fmt.Sprintf("package-%d=%d", i, day)
		}
		h.packages(t, f, "web1", packages...)
		h.now = h.now.Add(24 * time.Hour)
	}
	for day := range 10 { // from 20 December on
		change(day)
	}
	before := f.Used()
	h.budget = 2 * before // a quarter of it is too little
	change(10)
	if after := f.Used(); after > before*3/4 {
		t.Errorf("size was %d bytes before truncation, %d after", before, after)
	}
	const one = "SELECT version FROM application WHERE name = 'package-7'"
	h.want(t, f, one, "", "10 ?web1") // web1 last reported a day ago
	h.want(t, f, one, "2026-12-26", "6")
	h.want(t, f, one, "2026-12-22", " ?web1")
	h.budget = 1 << 30
	change(11)
	h.want(t, f, one, "2026-12-26", "6")
}
