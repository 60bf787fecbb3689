//go:build lab && linux

package lab_test

import (
	"strings"
	"testing"
	"time"

	"fleet/scripts/lab"
)

// TestSessionOnFullDisk cleans up through a session: on an ordinary host, and on a voter
// whose agent has restarted.
func TestSessionOnFullDisk(t *testing.T) {
	t.Parallel()
	l := lab.New(t, lab.Options{Hosts: 4})
	l.Found(3)
	h := l.Hosts()
	first, voter, web := h[0], h[2], h[3]

	voter.FillDisk("/var/lib/fleet")
	voter.Kill()
	agent := voter.StartAgent()
	agent.WaitLog(`does not vote: its disk is full`)
	voter.WaitReady()
	web.FillDisk("/var/lib/fleet")
	first.Fleet("exec", voter.Address(), "--root-key", lab.RootKey, "--", "hostname").OK().Has(voter.Name())
	for _, full := range []*lab.Host{web, voter} {
		first.Fleet("run", "--node", full.Name(), "--", "true").Has(`DiskFull`)
		first.Fleet("exec", full.Name(), "--", "sh", "-c", "sleep 2; rm /var/lib/fleet/.lab-ballast; sleep 2").OK()
		first.Fleet("run", "--node", full.Name(), "--", "true").OK()
	}
	if !agent.Running() {
		t.Fatalf("the voter's agent has exited:\n%s", agent.Log())
	}

	h[1].Kill() // now the quorum depends on the voter
	l.Wait("a quorum", time.Minute, func() bool { return first.Fleet("run", "--node", web.Name(), "--", "true").Code == 0 })
	if status := voter.Fleet("status").Stderr; strings.Contains(status, "does not vote") {
		t.Errorf("the warning remains:\n%s", status)
	}
}
