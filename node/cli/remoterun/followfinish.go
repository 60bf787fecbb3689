package remoterun

// This file prints the remaining results and the summary once the client has stopped watching a
// remote command, and chooses the exit status. A result carries only the start of a long output, so
// the rest is fetched when needed.

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"fleet/node/cli/cmdenv"
	"fleet/node/cli/display"
	"fleet/node/fleet"
	"fleet/node/spec/nodeset"
)

// RunResult is what run and command output print as JSON.
type RunResult struct {
	Command     fleet.CommandEvent      `json:"Command"`
	Invocations []fleet.InvocationEvent `json:"Invocations"`
	OutputCut   []fleet.NodeID          `json:"OutputCut,omitempty"`
}

// finish prints the remaining results and returns the exit status. waitErr is why the wait ended early.
func (v *viewer) finish(began time.Time, waitErr error) error {
	a := v.a

	// There are two ways to end early. If only offline hosts were left at the delivery deadline, the
	// outcome is known. After anything else, such as Ctrl-C or a lost connection, the client has
	// detached from a command that continues.
	notReached := errors.Is(waitErr, errNotReached)
	detached := waitErr != nil && !notReached

	v.progress.Clear()
	if detached && a.Counts.TargetCount == 0 {
		return reportDetached(v.env, a, waitErr) // no events were received
	}
	if !v.table {
		a.fetchAllOutput() // a table fetches each result as it prints it
	}
	allSucceeded := a.Counts.SuccessCount == a.Counts.TargetCount && !a.OmittedSteps()
	if v.quiet && !detached && allSucceeded {
		return nil
	}

	for id, i := range a.Final {
		if v.quiet && i.Status == "Success" {
			a.written[id] = true // so that it is not printed
		}
		if i.OutputError != "" {
			a.incomplete = true
		}
	}

	printErr := v.env.Print(v.c, cmdenv.Result{
		Value: RunResult{Command: a.Counts, Invocations: a.Sorted(), OutputCut: a.OutputCut()},
		Names: []string{string(a.Command)},
		Table: func(io.Writer) {
			v.write()
			v.writeSummary(began, waitErr)
		},
	})
	// Output is escaped for safety, which can corrupt binary data. Report that even if printing failed.
	corrupted := ReportAlterations(v.env, &a.altered, a.Command)
	masked := v.reportMasking()

	switch {
	case printErr != nil:
		return printErr
	case detached:
		return reportDetached(v.env, a, waitErr)
	case a.Counts.SuccessCount < a.Counts.TargetCount:
		return cmdenv.ExitError(cmdenv.ExitSome)
	case a.incomplete, corrupted, masked, a.OmittedSteps():
		return cmdenv.ExitError(cmdenv.ExitPart)
	}
	return nil
}

// fetchAllOutput replaces each truncated result with the full one, and sets a.incomplete if
// some output is still missing.
func (a *Answers) fetchAllOutput() {
	for id, i := range a.Final {
		full := a.withFullOutput(i)
		a.Final[id] = full
		if full.Stdout.Truncated || full.Stderr.Truncated {
			a.incomplete = true
		}
	}
}

// writeSummary prints the totals, the hosts without a result and the failures to stderr.
func (v *viewer) writeSummary(began time.Time, waitErr error) {
	fmt.Fprintf(v.env.Err, "%s, %s\n", v.a.Totals(), display.Short(v.env.Now().Sub(began)))
	if errors.Is(waitErr, errNotReached) {
		fmt.Fprintf(v.env.Err, "not reached in time, so the command will not start on: %s\n  check the final status: fleet command show %s\n",
			display.EscapeCell(v.offlineNames), v.a.Command)
	} else if waitErr != nil {
		v.reportMissing()
	}
	WriteFailures(v.env, v.env.Err, v.a.Answers)
}

// reportMissing lists the hosts that have no result yet.
func (v *viewer) reportMissing() {
	missing := v.a.Missing()
	if len(missing) == 0 {
		return
	}

	text := nodeset.Fold(missing)
	notStarted := v.a.Counts.TargetCount - len(v.a.Final) - len(missing)
	if notStarted > 0 {
		text += fmt.Sprintf(" and %d that did not start", notStarted)
	}
	fmt.Fprintf(v.env.Err, "no result yet: %s\n", display.EscapeCell(text))
}

// write prints the results that have not been printed yet.
func (v *viewer) write() {
	linesArePrefixed := v.stream || v.live != nil
	switch {
	case Opt.Diff.Get(v.c):
		writeDiff(v.env, v.env.Out, v.a, v.raw)
	case !v.env.OutTTY && !linesArePrefixed && v.a.Counts.TargetCount == 1:
		// One host's output goes to a pipe or file, so write it without a heading, as ssh would.
		to := DestinationOf(v.env)
		if Opt.Canary.Get(v.c) != "" {
			to = toLog // the output of a second command follows
		}
		writePlain(v.env, to, v.a, v.raw)
	default:
		WriteFolded(v.env, v.env.Out, v.a, v.raw)
	}

	for id := range v.a.Final {
		v.a.written[id] = true
	}
}

// fetchFull fetches the full stored output of a result.
func (v *viewer) fetchFull(i fleet.InvocationEvent) fleet.InvocationEvent {
	// Results are also printed after Ctrl-C, which has canceled the command's context.
	ctx := v.c.Context
	if errors.As(context.Cause(ctx), new(cmdenv.Interrupted)) {
		ctx = context.WithoutCancel(ctx)
	}

	x := &Exporter{Env: v.env, C: v.c, API: v.api, Answers: v.a.Answers}
	full, err := x.fetchFullOutput(ctx, i)
	if x.Incomplete {
		v.a.incomplete = true
	}
	if err != nil {
		v.a.incomplete = true
		fmt.Fprintf(v.env.Err, "%s: %s\n", display.EscapeCell(i.Name), display.EscapeCell(err.Error()))
	}
	return full
}

// reportDetached explains a wait that ended before the command did.
func reportDetached(env *cmdenv.Env, a *Answers, err error) error {
	if a.cancelled {
		env.Tellf("not all hosts have confirmed the cancellation; check with: fleet command show %s\n", a.Command)
	} else if a.sent || a.Counts.TargetCount > 0 {
		env.Tellf("the command continues on the hosts; reattach with: fleet command attach %s\n", a.Command)
	}
	if errors.Is(err, context.Canceled) {
		return cmdenv.ExitError(cmdenv.ExitFailed)
	}
	return err
}
