package patch

import (
	"context"
	"fmt"
	"strings"
	"time"

	"fleet/node/system/hookscript"
)

// The operator's scripts around an installation.

// healthBeforeTime is how long the health script may take to pass before the host leaves service.
const healthBeforeTime = 3 * hookscript.HealthRetry

func (w *worker) scriptRunner() hookscript.Runner {
	return hookscript.Runner{Tools: w.tools, Dir: w.order.Dir}
}

// runScript runs lines that came with the command.
func (w *worker) runScript(ctx context.Context, name string, lines []string) error {
	return w.scriptRunner().Run(ctx, name, strings.Join(lines, "\n"))
}

// checkHealth retries the health script until it passes or timeout elapses. The host saves a
// script that failed, so that a later scan can detect recovery.
func (w *worker) checkHealth(ctx context.Context, when string, timeout time.Duration) error {
	if err := w.scriptRunner().AwaitHealth(ctx, strings.Join(w.order.Health, "\n"), when, timeout); err != nil {
		w.saved.keepHealth(&w.order)
		w.touched = true
		return fmt.Errorf("the health check failed %s the %s: %w", when, w.order.activity(), err)
	}

	w.saved.Health = nil
	return nil
}
