//go:build lab && linux

package lab_test

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"fleet/node/lib/testcheck"
	"fleet/scripts/lab"
)

// mediansInTurn returns the median duration of each shell command on a host. The runs are
// interleaved, so that background load affects all commands equally.
func mediansInTurn(t testing.TB, h *lab.Host, rounds int, commands ...string) (medians []time.Duration) {
	t.Helper()
	script := fmt.Sprintf(`for i in $(seq %d); do for c; do
a=${EPOCHREALTIME/[.,]}; $c >/dev/null; echo $((${EPOCHREALTIME/[.,]} - a))
done; done`, rounds)
	r := h.RunIn(lab.Input{Limit: 10 * time.Minute}, append([]string{"bash", "-ec", script, "bash"}, commands...)...).OK()
	all := make([][]time.Duration, len(commands))
	for i, text := range strings.Fields(r.Stdout) {
		n, err := strconv.Atoi(text)
		testcheck.NoError(t, err)
		all[i%len(all)] = append(all[i%len(all)], time.Duration(n)*time.Microsecond)
	}
	for _, times := range all {
		slices.Sort(times)
		medians = append(medians, times[len(times)/2].Round(time.Millisecond))
	}
	return medians
}

// BenchmarkRunBesideOpenSSH compares "fleet run" on one host with "ssh host true", on a new
// connection and on one that ControlPersist keeps open. The agents
// are systemd services, so each command has a keeper and control groups in a scope.
// LAB_BINARY selects another fleet binary.
//
//	LAB=1 go test -tags lab -run '^$' -bench RunBesideOpenSSH -benchtime 1x ./scripts/lab
func BenchmarkRunBesideOpenSSH(b *testing.B) {
	lab.Require(b, "ssh", "/usr/sbin/sshd")
	l := lab.New(b, lab.Options{Hosts: 2, Systemd: true})
	client, server := l.Hosts()[0], l.Hosts()[1]
	client.Fleet("init", "--name", "acme", "--root-key", lab.RootKey).OK()
	client.Fleet("activation", "create", "--token-file", lab.Token).OK()
	client.CopyTo(server, lab.Token)
	server.Fleet("join", "--token-file", lab.Token).OK()
	startSSHD(l, client, server)
	run := "fleet run " + server.Name() + " -- "
	r := client.Sh(run + "'cat /proc/$PPID/comm /proc/self/cgroup'").OK()
	r.Has("fleet-keeper")
	r.Has("fleet-commands-")
	ssh := "ssh " + server.Address()
	warmSSH := ssh + " -o ControlMaster=auto -o ControlPersist=10m -o ControlPath=/root/control"
	client.Sh(warmSSH + " true >/dev/null 2>&1").OK() // the master process must not keep the pipes open
	for b.Loop() {
		took := mediansInTurn(b, client, 31, run+"true", ssh+" true", warmSSH+" true")
		b.ReportMetric(float64(took[0].Milliseconds()), "fleet-ms")
		b.ReportMetric(float64(took[1].Milliseconds()), "ssh-ms")
		b.ReportMetric(float64(took[0])/float64(took[1]), "fleet/ssh")
		b.ReportMetric(float64(took[2].Milliseconds()), "warm-ssh-ms")
		b.ReportMetric(float64(took[0])/float64(took[2]), "fleet/warm-ssh")
	}
	b.ReportMetric(0, "ns/op")
}
