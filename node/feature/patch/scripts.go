package patch

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"fleet/node/feature/drain"
	"fleet/node/system/hookscript"
	"fleet/node/system/pkgtool"
)

// The operator's scripts around an installation.

// healthRetryTime is how long a health script may take to pass when a later command returns the host to service.
const healthRetryTime = 30 * time.Second

// quietScripts implements drain.Scripts, with errors that do not quote a script's output.
type quietScripts struct{ w *worker }

func (q quietScripts) runner() hookscript.Runner {
	return hookscript.Runner{Tools: q.w.tools, Dir: q.w.order.Dir}
}

func (q quietScripts) Run(ctx context.Context, name, script string, env ...string) error {
	return q.w.withoutOutput(name, q.runner().Run(ctx, name, script, env...))
}

func (q quietScripts) RunAfter(ctx context.Context, script, problem string) error {
	return q.w.withoutOutput(hookscript.After, q.runner().RunAfter(ctx, script, problem))
}

func (q quietScripts) AwaitHealth(ctx context.Context, script, phase string, timeout time.Duration) error {
	return q.w.withoutOutput(hookscript.Health, q.runner().AwaitHealth(ctx, script, phase, timeout))
}

// withoutOutput removes what a script printed from its error, because errors end up in the inventory and in
// warnings, which every reader sees. work adds that text to the command's own output instead.
func (w *worker) withoutOutput(name string, err error) error {
	if exit, failed := errors.AsType[*pkgtool.ExitError](err); failed && exit.Message != "" {
		w.scriptMessages = append(w.scriptMessages, fmt.Sprintf("the --%s script printed: %s", name, exit.Message))
		exit.Message = ""
	}
	return err
}

// checkHealthBefore runs the health script before a change. A host that is out of service skips it, because the
// change may be its repair.
func (w *worker) checkHealthBefore(ctx context.Context) error {
	if w.holds().Any() {
		return nil
	}
	return w.checkHealth(ctx, hookscript.Before, drain.QuickCheck)
}

// keepHealth saves the health script of an order. Later scans repeat it, for as long as its author may run it.
func (s *Saved) keepHealth(o *Order) {
	s.Health = o.Health
	s.HealthFrom = o.Command
}

// checkHealth retries the health script until it passes or timeout elapses. The host saves a
// script that failed, so that a later scan can detect recovery.
func (w *worker) checkHealth(ctx context.Context, when string, timeout time.Duration) error {
	if err := (quietScripts{w}).AwaitHealth(ctx, strings.Join(w.order.Health, "\n"), when, timeout); err != nil {
		w.saved.keepHealth(&w.order)
		w.touched = true
		return fmt.Errorf("the health check failed %s the %s: %w", when, w.order.activity(), err)
	}

	w.saved.Health = nil
	return nil
}
