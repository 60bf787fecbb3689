//go:build lab && linux

package lab_test

import (
	"strings"
	"testing"
	"time"

	"fleet/scripts/lab"
)

// TestLive streams a running command's output, also from an outbound-only host, and checks
// that the wait for an offline host is limited as requested.
func TestLive(t *testing.T) {
	t.Parallel()
	l := lab.New(t, lab.Options{Hosts: 4})
	l.Found(1)
	h := l.Hosts()
	h[2].DropInbound()
	h[3].PowerOff()
	l.Wait("host4 to be missed", 2*time.Minute, func() bool {
		return strings.Contains(h[0].Fleet("status").Stdout, "host4")
	})

	const script = "echo begun; sleep 8; echo over"
	p := h[0].Start("fleet", "run", "--all", "--online", "--live", "--", script)
	p.WaitLog(`host3: begun`)
	if log := p.Log(); !p.Running() || strings.Contains(log, "over") {
		t.Errorf("the first lines came with the last ones:\n%s", log)
	}
	p.WaitLog(`host3: over`)
	p.WaitLog(`skipping offline hosts: host4`)

	began := time.Now()
	r := h[0].RunIn(lab.Input{Limit: 2 * time.Minute}, "fleet", "run", "--all", "--deliver-within", "30s", "--", "echo hi").Want(2)
	t.Logf("after %v:\n%s%s", time.Since(began).Round(time.Second), r.Stdout, r.Stderr)
	if took := time.Since(began); took > 50*time.Second {
		t.Errorf("a host that is off cost %v, and 30s were to be waited", took)
	}
	r.Has(`host\[1-3\] \(3\)\n  hi`)
}
