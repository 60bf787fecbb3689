//go:build upgrade

package upgrade

import (
	"math/rand/v2"
	"os"
	"strings"
	"testing"
)

// TestDrainedHostStaysDrained upgrades a host that an association of release 0.6.0 has left drained, and rolls
// it back. A file stands for the load balancer.
func TestDrainedHostStaysDrained(t *testing.T) {
	t.Parallel()
	w := newWorld(t, map[string]string{"previous": releaseBinary(t, "0.6.0"), "this": snapshottingBinary(t)})
	w.awaitLevel(8)
	h4 := w.hosts[3]
	balancer, broken := w.write("balancer", "in"), w.path("broken")
	drain, undrain := w.write("drain.sh", "printf out >"+balancer), w.write("undrain.sh", "test ! -e "+broken+" && printf in >"+balancer)
	scripts := " --node h4 --before " + drain + " --after " + undrain

	wantBalancer := func(when, want string) {
		t.Helper()
		if got, _ := os.ReadFile(balancer); string(got) != want {
			t.Fatalf("%s: the host is %q, want %q", when, got, want)
		}
	}
	awaitDrained := func(version string) {
		t.Helper()
		w.await("h4 to be shown as drained by "+version, func() bool {
			out, _ := w.fleet(version, "state", "show", "app")
			return strings.Contains(string(out), "still drained")
		})
	}
	restart := func(version string) {
		h4.stop()
		h4.start(version)
		w.await("h4 to hear from the quorum", h4.ready)
	}

	w.runLines("state put app" + scripts + " -- true")
	w.write("broken", "")
	_, err := w.fleet("previous", "state", "run", "app")
	w.wantError("a run with a failing after script", err, "exit status 2")
	awaitDrained("previous")

	restart("this")
	other := w.write("in.sh", "printf in >"+balancer)
	w.mustFleet("this", "state", "put", "motd", "--node", "h4", "--before", drain, "--after", other, "--", "true")
	wantBalancer("after the upgrade, and another association's change", "out")

	restart("previous")
	awaitDrained("previous")
	wantBalancer("after the rollback", "out")

	w.mustFleet("previous", "state", "rm", "motd")
	w.exchange(rand.New(rand.NewPCG(1, 0)), w.hosts, "this")
	w.await("the hold to be shown", func() bool {
		return strings.Contains(string(w.mustFleet("this", "node", "show", "h4")), "association app")
	})
	check(t, os.Remove(broken))
	w.mustFleet("this", "node", "release", "h4")
	wantBalancer("after the release", "in")
}
