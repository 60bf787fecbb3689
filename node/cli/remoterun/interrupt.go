package remoterun

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"time"

	"fleet/node/cli/cmdenv"
	"fleet/node/cli/display"
	"fleet/node/lib/bounded"
	"fleet/node/operator/run"
)

// Ctrl-C does not stop a command that runs on remote hosts. This file has the loop that waits for
// the command's results, and the prompt that lets the user detach, cancel the command or keep
// waiting. The results arrive in another goroutine, the watch, so output needs viewer.screen.

// totalsWait is how long an interrupted watch that has every result waits for the totals.
const totalsWait = 5 * time.Second

func (v *viewer) allAnswered() bool {
	v.screen.Lock()
	defer v.screen.Unlock()
	return len(v.a.Final) > 0 && len(v.a.Final) >= v.a.Counts.TargetCount
}

// await waits for the watch to end. It stops the watch when the user detaches or the delivery
// deadline passes.
func (v *viewer) await(ctx context.Context, ended <-chan error, stop context.CancelCauseFunc) error {
	ticker := time.NewTicker(tick)
	defer ticker.Stop()

	// A context reports only one signal, so interrupt is replaced whenever the user keeps waiting.
	interrupt := v.c.Context
	offlineHosts := make(chan offlineCheck, 1)

	for {
		select {
		case err := <-ended:
			return err
		case <-ticker.C:
			v.handleTick(ctx, offlineHosts, stop)
		case found := <-offlineHosts:
			v.screen.Lock()
			v.reportOffline(found)
			v.screen.Unlock()
		case <-interrupt.Done():
			// A closed pipe also interrupts, and printing the last result can cause that. The
			// watch is then about to end normally, so give it a moment.
			if v.allAnswered() {
				select {
				case err := <-ended:
					return err
				case <-time.After(totalsWait):
				}
			}

			cause := context.Cause(interrupt)
			newSignalContext := v.prompt(cause)
			if newSignalContext == nil { // the user detaches
				stop(cause)
				return <-ended
			}

			nextInterrupt, stopSignals := newSignalContext()
			defer stopSignals() // at most one per Ctrl-C, so deferring in a loop is safe
			interrupt = nextInterrupt
		}
	}
}

// handleTick redraws the progress and checks for offline hosts, which are reported on offlineHosts.
// It stops the watch if only unreachable hosts are left.
func (v *viewer) handleTick(ctx context.Context, offlineHosts chan offlineCheck, stop context.CancelCauseFunc) {
	v.screen.Lock()
	defer v.screen.Unlock()

	v.progress.Show(v.a, v.env.Now())
	v.checkOffline(ctx, offlineHosts)
	if v.onlyUnreachableLeft() {
		stop(errNotReached)
	}
}

// A signalContextFunc returns a context that the next signal cancels.
type signalContextFunc = func() (context.Context, context.CancelFunc)

// prompt calls PromptOnInterrupt. It holds the screen lock, so that nothing overwrites the prompt.
func (v *viewer) prompt(cause error) signalContextFunc {
	v.screen.Lock()
	defer v.screen.Unlock()

	cancel := func(ctx context.Context) error { return run.Cancel(ctx, v.api, v.a.Command, nil) }
	return PromptOnInterrupt(v.env, v.a, cause, v.progress, cancel)
}

// PromptOnInterrupt asks the user whether to detach, cancel or keep waiting after Ctrl-C. It
// returns a function that creates the context for further waiting, or nil to detach. After a
// cancellation, the wait continues until all hosts have confirmed.
func PromptOnInterrupt(env *cmdenv.Env, a *Answers, cause error, p *Progress, cancel func(context.Context) error) signalContextFunc {
	var interrupted cmdenv.Interrupted
	ctrlC := errors.As(cause, &interrupted) && interrupted.Signal == os.Interrupt
	canPrompt := env.InTTY && env.ErrTTY && env.NewSignalContext != nil
	if !ctrlC || !canPrompt {
		return nil
	}

	// Another Ctrl-C detaches. Uncaught, it would kill the process before any result is printed.
	promptCtx, stop := env.NewSignalContext()
	defer stop()

	p.Clear()
	summary := "no result yet"
	if a.Counts.TargetCount > 0 {
		summary = a.Totals()
	}
	fmt.Fprintf(env.Err, "\n%s: fleet command attach %s\n[d]etach (it keeps running), [c]ancel, or continue waiting? [d/c/Enter] ", summary, a.Command)
	answer, answered := readAnswer(promptCtx, env)

	switch {
	case !answered:
		fmt.Fprintln(env.Err)
		return nil
	case strings.HasPrefix(answer, "d"):
		return nil
	case strings.HasPrefix(answer, "c"):
		if err := cancel(promptCtx); err != nil {
			fmt.Fprintf(env.Err, "cannot cancel the command: %s\n", display.EscapeCell(err.Error()))
		} else {
			fmt.Fprintln(env.Err, "cancelled; waiting for the hosts to confirm")
		}
	}
	return env.NewSignalContext
}

// readAnswer returns a typed line in lower case, unless the input or ctx ends first. A read from
// a terminal cannot be interrupted, so it may continue until the process exits.
func readAnswer(ctx context.Context, env *cmdenv.Env) (answer string, answered bool) {
	input := bufio.NewReader(bounded.Reader(env.In, cmdenv.MaxTypedLine))
	lines := make(chan string, 1)
	go func() {
		defer close(lines)
		if line, err := input.ReadString('\n'); err == nil {
			lines <- line
		}
	}()

	select {
	case line, ok := <-lines:
		return strings.ToLower(strings.TrimSpace(line)), ok
	case <-ctx.Done():
		return "", false
	}
}
