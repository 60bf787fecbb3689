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

// One Ctrl-C does not stop a command that runs on remote hosts. This file has the loop that waits for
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
// cancellation, the wait continues until all hosts have confirmed, or until the next Ctrl-C.
func PromptOnInterrupt(env *cmdenv.Env, a *Answers, cause error, p *Progress, cancel func(context.Context) error) signalContextFunc {
	canPrompt := env.InTTY && env.ErrTTY && env.NewSignalContext != nil
	if !isCtrlC(cause) || !canPrompt || a.cancelled {
		return nil
	}

	// Catch another Ctrl-C, or it would kill the process before any result is printed.
	promptCtx, stop := env.NewSignalContext()
	defer stop()

	// A user who has only attached to a command wants to stop watching it. It may be someone else's.
	onCtrlC, ctrlCHint := answerDetach, "Ctrl-C detaches"
	if a.sent {
		onCtrlC, ctrlCHint = answerCancel, "Ctrl-C cancels"
	}

	p.Clear()
	summary := "no result yet"
	if a.Counts.TargetCount > 0 {
		summary = a.Totals()
	}
	fmt.Fprintf(env.Err, "\n%s: fleet command attach %s\n[d]etach (it keeps running), [c]ancel, or continue waiting? [d/c/Enter; %s] ",
		summary, a.Command, ctrlCHint)
	answer, answered := readAnswer(promptCtx, env)
	if !answered {
		fmt.Fprintln(env.Err)
		answer = answerDetach // the terminal was closed, or another signal arrived
		if isCtrlC(context.Cause(promptCtx)) {
			answer = onCtrlC
		}
	}

	switch {
	case strings.HasPrefix(answer, answerDetach):
		return nil
	case strings.HasPrefix(answer, answerCancel):
		a.cancelled = cancelAtPrompt(env, cancel)
		if !a.cancelled && !answered {
			return nil // the user wants to leave, and readAnswer still holds the input
		}
	}
	return env.NewSignalContext
}

// The answers to the prompt, besides an empty line.
const (
	answerDetach = "d"
	answerCancel = "c"
)

// cancelAtPrompt cancels the command and prints the outcome. A key that is pressed repeatedly must
// not abort the request, so only its timeout ends it.
func cancelAtPrompt(env *cmdenv.Env, cancel func(context.Context) error) (cancelled bool) {
	const timeout = 10 * time.Second
	ctx, stop := context.WithTimeout(context.Background(), timeout)
	defer stop()

	if err := cancel(ctx); err != nil {
		fmt.Fprintf(env.Err, "cannot cancel the command: %s\n", display.EscapeCell(err.Error()))
		return false
	}
	fmt.Fprintln(env.Err, "cancelled; waiting for the hosts to confirm")
	return true
}

func isCtrlC(cause error) bool {
	interrupted, ok := errors.AsType[cmdenv.Interrupted](cause)
	return ok && interrupted.Signal == os.Interrupt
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
