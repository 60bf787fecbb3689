package runcmd

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"fleet/node/fleet"
)

func TestSessionLimit(t *testing.T) {
	const session = `{"schemaVersion": "2.2", "mainSteps": [{"name": "s", "action": "test:serve"}]}`
	started := make(chan struct{})
	plugins := Plugins{"test:serve": servedFunc{func(ctx context.Context, _ *Task) Outcome {
		started <- struct{}{}
		<-ctx.Done()
		return StoppedOutcome(ctx, noExitCode)
	}}}
	w := newWorld(time.Now())
	h := w.newHost(t, t.TempDir(), func(c *Config) { c.Plugins = plugins })
	h.start()

	n := 0
	openUntilRefused := func(operator fleet.OperatorName) (opened int, reason string) {
		for ; opened <= maxAttended; opened++ {
			n++
			d := w.delivery(w.order(n, session, nil))
			d.Operator = operator
			if a := h.deliver(t, d); a.State != Accepted {
				return opened, a.Reason
			}
			<-started
		}
		return opened, ""
	}

	if opened, reason := openUntilRefused("ada"); opened != 64 || !strings.Contains(reason, "too many open sessions (64, of which 64 are yours)") {
		t.Errorf("the first operator opened %d sessions, and then got %q; want 64", opened, reason)
	}
	for i, want := range []int{4, 4, 4, 4, 0} {
		if opened, _ := openUntilRefused(fleet.OperatorName(fmt.Sprint("other", i))); opened != want {
			t.Errorf("other operator %d opened %d sessions, want %d", i, opened, want)
		}
	}
}
