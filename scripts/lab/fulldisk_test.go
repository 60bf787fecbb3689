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
		first.Fleet("run", "--node", full.Name(), "--document", "Fleet-File", "Path=/tmp/refused").Has(`DiskFull`)
		first.Fleet("run", "--node", full.Name(), "--", "df -h /var/lib/fleet").OK().Has(`100%`)
		first.Fleet("exec", full.Name(), "--", "sh", "-c", "sleep 2; rm /var/lib/fleet/.lab-ballast; sleep 2").OK()
		first.Fleet("run", "--node", full.Name(), "--", "true").OK()
	}
	if !agent.Running() {
		t.Fatalf("the voter's agent has exited:\n%s", agent.Log())
	}

	h[1].Kill() // now the quorum depends on the voter
	l.Wait("a quorum", time.Minute, func() bool { return first.Fleet("run", "--node", web.Name(), "--", "true").Code == 0 })
	if status := voter.Fleet("status"); strings.Contains(status.Stdout+status.Stderr, "does not vote") {
		t.Errorf("the warning remains:\n%s%s", status.Stdout, status.Stderr)
	}
}

// useUpInodes creates files in the data directory until its file system has no inodes left.
const useUpInodes = `cd /var/lib/fleet; mkdir -p litter; while mktemp -p litter >/dev/null 2>&1; do :; done; [ "$(stat -f -c %d .)" = 0 ]`

// TestRecordedSessionOnFullDisk opens several sessions under a recording policy, as you would to
// find out what fills the disk. The only voter also has to store the recordings.
func TestRecordedSessionOnFullDisk(t *testing.T) {
	t.Parallel()
	l := lab.New(t, lab.Options{Hosts: 2})
	l.Found(1)
	voter, web := l.Hosts()[0], l.Hosts()[1]
	voter.Fleet("session", "recording", "put", "all", "--all", "--new-key", "/root/auditor.key").OK()
	for _, h := range l.Hosts() {
		h.Sh("mount -o remount,nr_inodes=300 /var/lib/fleet").OK()
	}

	checkSession := func(h *lab.Host, text string) {
		t.Helper()
		voter.Fleet("exec", h.Name(), "--", "echo", text).OK().Has(text)
		voter.Fleet("session", "replay", "last", "--identity", "/root/auditor.key").OK().Has(text)
	}

	web.Sh(useUpInodes).OK()
	checkSession(web, "no-inodes")
	web.Sh(useUpInodes).OK() // a runaway process takes the reserve too
	checkSession(web, "no-reserve")

	web.Kill()
	web.Sh(useUpInodes).OK()
	web.StartAgent()
	web.WaitReady()
	checkSession(web, "restarted")
	voter.Fleet("exec", web.Name(), "--", "rm", "-r", "/var/lib/fleet/litter").OK()
	voter.Fleet("run", "--node", web.Name(), "--", "true").OK()

	// Leave the voter enough space for its log, but less than commands and recordings require.
	voter.Sh("cd /var/lib/fleet; fallocate -l $(($(stat -f -c '%a*%S' .) - 4000000)) ballast").OK()
	voter.Sh(useUpInodes).OK()
	checkSession(voter, "first-on-voter")
	checkSession(voter, "second-on-voter")
}

func TestOnlyVoterOnFullDisk(t *testing.T) {
	t.Parallel()
	l := lab.New(t, lab.Options{Hosts: 1})
	l.Found(1)
	voter := l.Hosts()[0]

	voter.FillDisk("/var/lib/fleet")
	voter.Kill()
	voter.StartAgent().WaitLog(`does not vote: its disk is full`)
	voter.Fleet("exec", voter.Name(), "--", "true").Has("fleet shell ADDRESS --root-key FILE")

	voter.Fleet("exec", voter.Address(), "--root-key", lab.RootKey, "--", "rm", "/var/lib/fleet/.lab-ballast").OK()
	l.Wait("a quorum", time.Minute, func() bool { return voter.Fleet("run", "--all", "--", "true").Code == 0 })
}
