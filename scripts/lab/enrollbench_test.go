//go:build lab && linux

package lab_test

import (
	"flag"
	"fmt"
	"os"
	"testing"

	"fleet/scripts/lab"
)

var enrollHosts = flag.Int("enroll-hosts", 30, "number of hosts in BenchmarkEnroll: at least 3, or 5 for its faults")

// BenchmarkEnroll creates a fleet behind a jump host, with a sudo password. fleet and Ansible each
// get new hosts, and work on eight at a time. Run it with -benchtime 1x.
func BenchmarkEnroll(b *testing.B) {
	b.Run("fleet", benchmarkFleetEnroll)
	b.Run("ansible", benchmarkAnsibleEnroll)
	b.Run("faults", benchmarkEnrollFaults)
}

func benchmarkFleetEnroll(b *testing.B) {
	s := newSSHSite(b, *enrollHosts)
	for b.Loop() {
		s.expect(enrollLine(s.newFleetArgs()), 0, fmt.Sprintf("%d joined; 3 voters", *enrollHosts))
	}
	b.ReportMetric(b.Elapsed().Seconds(), "s")
}

func benchmarkAnsibleEnroll(b *testing.B) {
	lab.Require(b, "ansible-playbook")
	playbook, err := os.ReadFile("testdata/enroll.yaml")
	if err != nil {
		b.Fatal(err)
	}
	s := newSSHSite(b, *enrollHosts)
	s.laptop.WriteFile("/root/enroll.yaml", string(playbook))
	s.laptop.WriteFile("/root/hosts.ini", fmt.Sprintf("host[1:%d]\n", *enrollHosts))

	for b.Loop() {
		s.expect("cd /root; LC_ALL=C.UTF-8 ansible-playbook -i hosts.ini --forks 8 enroll.yaml", 0)
	}
	b.ReportMetric(b.Elapsed().Seconds(), "s")
}

// benchmarkEnrollFaults is the scenario of TestEnroll at full size.
func benchmarkEnrollFaults(b *testing.B) {
	s := newSSHSite(b, max(*enrollHosts, 5))
	for b.Loop() {
		s.enrollDespiteFaults()
	}
	b.ReportMetric(b.Elapsed().Seconds(), "s")
}
