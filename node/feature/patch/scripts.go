package patch

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"fleet/node/system/hookscript"
	"fleet/node/system/pkgtool"
)

// The operator's scripts around an installation.

// healthBeforeTime is how long the health script may take to pass before the host leaves service.
const healthBeforeTime = 3 * hookscript.HealthRetry

func (w *worker) scriptRunner() hookscript.Runner {
	return hookscript.Runner{Tools: w.tools, Dir: w.order.Dir}
}

// runScript runs lines that came with a command.
func (w *worker) runScript(ctx context.Context, name string, lines []string, env ...string) error {
	return w.withoutOutput(name, w.scriptRunner().Run(ctx, name, strings.Join(lines, "\n"), env...))
}

func (w *worker) awaitHealth(ctx context.Context, lines []string, when string, timeout time.Duration) error {
	return w.withoutOutput(hookscript.Health, w.scriptRunner().AwaitHealth(ctx, strings.Join(lines, "\n"), when, timeout))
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

// checkHealth retries the health script until it passes or timeout elapses. The host saves a
// script that failed, so that a later scan can detect recovery.
func (w *worker) checkHealth(ctx context.Context, when string, timeout time.Duration) error {
	if err := w.awaitHealth(ctx, w.order.Health, when, timeout); err != nil {
		w.saved.keepHealth(&w.order)
		w.touched = true
		return fmt.Errorf("the health check failed %s the %s: %w", when, w.order.activity(), err)
	}

	w.saved.Health = nil
	return nil
}
