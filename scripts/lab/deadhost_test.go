//go:build lab && linux

package lab_test

import (
	"regexp"
	"sync"
	"testing"
	"time"

	"fleet/scripts/lab"
)

// host3 loses power a moment before several commands start, so it still counts as online. Each command
// must name it, and give up on it. None may give up on host2, whose link has a round trip of 600 ms and
// loses 2% of its packets. The log shows how long each command took.
func TestSystemDeadHost(t *testing.T) {
	t.Parallel()
	p := newPatches(t, 3, 1, "lab-secure")
	remote, dead := p.hosts[1], p.hosts[2]
	p.publish("script", "lab-secure", "1.1", "true")
	p.typed(0, "fleet patch install --all --watch 1s --yes")
	p.desk.Sh("fleet patch report -o name >run").OK()
	remote.Degrade(300*time.Millisecond, 2)

	p.lab.Isolate(dead) // otherwise its kernel would close the connections
	dead.PowerOff()

	var commands sync.WaitGroup
	for _, tc := range []struct {
		line string
		code int
		want string
	}{
		{"patch scan", 2, `host3 .*offline`},
		{"patch plan --all", 2, `host3 .*offline`},
		{"patch undo $(cat run) --dry-run", 2, `host3 .*offline`},
		{"state put motd --all --yes -- 'touch /root/applied'", 2, `2 succeeded, 1 offline`},
		{"run --all -- true", 2, `host3`},
	} {
		commands.Go(func() {
			began := time.Now()
			r := p.desk.RunIn(lab.Input{Limit: 4 * time.Minute}, "sh", "-c", "fleet "+tc.line+" 2>&1")
			t.Logf("fleet %s: %s\n%s", tc.line, time.Since(began).Round(time.Second), r.Stdout)
			r.Want(tc.code).Has(tc.want)
			if regexp.MustCompile(`host(2|\[2-3\]) .*offline`).MatchString(r.Stdout) {
				t.Errorf("fleet %s gave up on the slow host", tc.line)
			}
		})
	}
	commands.Wait()
	remote.Sh("test -e /root/applied").OK()

	t.Log("a host that returns gets the command at once")
	p.desk.Start("sh", "-c", "fleet run host3 --deliver-within 5m -- true && touch /root/ended").WaitLog("waiting")
	p.lab.Heal()
	dead.Boot()
	dead.WaitReady()
	returned := time.Now()
	p.lab.Wait("the command to end", time.Minute, func() bool { return p.desk.HasFile("/root/ended") })
	t.Logf("the command ended %s after the agent was ready", time.Since(returned).Round(100*time.Millisecond))
}
