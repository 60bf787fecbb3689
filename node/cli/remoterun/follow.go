package remoterun

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sync"
	"time"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/cli/cmdenv"
	"fleet/node/cli/display"
	"fleet/node/fleet"
	"fleet/node/operator/run"
	"fleet/node/spec/nodeset"
	"fleet/node/ssm"
)

// This file follows a command that runs on remote hosts, and prints their results. The voters drive
// the command, and the client only watches a stream of events. If the client detaches (stops
// watching), the command continues, and "fleet command attach" can follow it again.

// send sends a command and follows it, unless --detach is given.
func send(env *cmdenv.Env, c *cli.Context, api *client.Client, command *run.Command) error {
	sent, err := command.Send(c.Context, api)
	if err != nil {
		return err
	}

	if Opt.Detach.Get(c) {
		return env.Print(c, cmdenv.Result{
			Value: ssm.SendCommandResult{Command: sent},
			Names: []string{sent.CommandId},
			Table: func(w io.Writer) {
				fmt.Fprintln(w, sent.CommandId)
				fmt.Fprintf(env.Err, "wait for the results: fleet command attach %s\n", sent.CommandId)
			},
		})
	}

	a := NewAnswers(fleet.CommandID(sent.CommandId))
	a.sent = true
	a.expectHosts(command.Nodes)

	a.expectReboot(sent.DocumentName, command.Parameters())
	if a.Reboot == run.ManagedReboot && !cmdenv.Opt.Quiet.Get(c) {
		env.Say("rebooting; if you lose this terminal: fleet command attach " + sent.CommandId)
	}
	return Follow(env, c, api, a)
}

// Attach follows a command that was sent earlier.
func Attach(env *cmdenv.Env, c *cli.Context, api *client.Client, id fleet.CommandID) error {
	cmd, err := run.Get(c.Context, api, id)
	if err != nil {
		return err
	}

	a := NewAnswers(id)
	a.expectReboot(cmd.DocumentName, cmd.Parameters)
	return Follow(env, c, api, a)
}

// RunResult is what run and command output print as JSON.
type RunResult struct {
	Command     fleet.CommandEvent      `json:"Command"`
	Invocations []fleet.InvocationEvent `json:"Invocations"`
	OutputCut   []fleet.NodeID          `json:"OutputCut,omitempty"`
}

const (
	// tick is the interval at which progress is redrawn while no events arrive.
	tick = 500 * time.Millisecond
	// minRedrawInterval limits the redraw rate, because listing the pending hosts is slow when
	// there are many.
	minRedrawInterval = 100 * time.Millisecond
)

// viewer displays the results of one command.
//
// Several goroutines share it. The watch receives events from a voter and prints results. await
// redraws the progress and handles Ctrl-C. Background checks find out why hosts have not answered
// (see offline.go). When all of them have stopped, finish prints the rest without the lock.
type viewer struct {
	env *cmdenv.Env
	c   *cli.Context
	api *client.Client
	raw bool // do not escape output

	table  bool        // the output form is the default one, and not JSON, YAML or names
	quiet  bool        // print nothing for hosts that succeed
	stream bool        // print each result as its host finishes
	live   *liveOutput // nil without --live

	screen         sync.Mutex // guards the fields below, and all output until the watch ends
	a              *Answers
	progress       *Progress
	lastEvent      time.Time // when the last event arrived
	lastCheck      time.Time // fleet time of the last check for offline hosts
	resultsAtCheck int       // number of results at that check
	offlineNames   string    // offline hosts last reported to the user
	waitReported   bool      // a host's reason for waiting has been printed
	offlineCount   int       // number of offline hosts that are still pending
	offlineAt      time.Time // fleet time at which they were offline
	checks         sync.WaitGroup
}

// Follow waits for a command's results and prints them. If the wait ends early, it prints the
// results so far.
func Follow(env *cmdenv.Env, c *cli.Context, api *client.Client, a *Answers) error {
	v := &viewer{
		env:    env,
		c:      c,
		api:    api,
		a:      a,
		raw:    Opt.Raw.Get(c) && !env.OutTTY,
		table:  cmdenv.Opt.Output.Get(c) == cmdenv.FormTable,
		stream: Opt.NoFold.Get(c),
		quiet:  cmdenv.Opt.Quiet.Get(c),
	}
	rebooting := a.Reboot == run.ManagedReboot
	if rebooting && !Opt.Diff.Get(c) {
		v.stream = true // hosts finish minutes apart
	}

	began := env.Now()
	v.progress = newProgress(env, v.table && !v.quiet, began)

	// Output normally arrives with each host's result. With --live, it is streamed instead. The
	// progress display needs only the newest output of each running host.
	req := fleet.WatchCommandRequest{CommandId: a.Command, Output: true}
	if Opt.Live.Get(c) {
		v.live = newLiveOutput(env.Out, v.raw, &a.altered)
		req.Live = &fleet.LiveOutput{}
		req.Output = false
	} else if v.progress.enabled() {
		req.Live = &fleet.LiveOutput{Newest: true}
	}

	// Results have only the start of a long output. A script that reads them needs all of it.
	if !env.OutTTY || !v.table {
		a.fetchFull = v.fetchFull
	}

	err := v.collect(req, rebooting)
	return v.finish(began, err)
}

// collect watches the command until it ends or the wait is abandoned. When it returns, no
// background check writes to the screen any more.
func (v *viewer) collect(req fleet.WatchCommandRequest, rebooting bool) error {
	// Detach from the command's context, because Ctrl-C prompts before it stops the watch.
	ctx, stop := context.WithCancelCause(context.WithoutCancel(v.c.Context))
	defer stop(nil)

	switch {
	case v.quiet:
		// --quiet prints no reasons for waiting.
	case rebooting:
		v.waitReported = true // explainReboot reports every reason
		v.checks.Go(func() { v.explainReboot(ctx) })
	default:
		v.checks.Go(func() { v.explainWait(ctx) })
	}

	onOlderVoter := func() {
		if v.live != nil {
			fmt.Fprintln(v.env.Err, "no live output: the voter runs an older release; output is shown as each host finishes")
		}
	}
	ended := make(chan error, 1)
	go func() { ended <- v.watch(ctx, req, onOlderVoter) }()

	err := v.await(ctx, ended, stop)
	stop(nil) // ends the background checks
	v.checks.Wait()
	return err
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
	allSucceeded := a.Counts.SuccessCount == a.Counts.TargetCount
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

	switch {
	case printErr != nil:
		return printErr
	case detached:
		return reportDetached(v.env, a, waitErr)
	case a.Counts.SuccessCount < a.Counts.TargetCount:
		return cmdenv.ExitError(cmdenv.ExitSome)
	case a.incomplete, corrupted:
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

// handleEvent handles one watch event.
func (v *viewer) handleEvent(ev fleet.WatchEvent) error {
	v.screen.Lock()
	defer v.screen.Unlock()

	v.a.Add(ev)
	if ev.Output != nil || ev.Invocation != nil {
		v.lastEvent = v.env.Now()
	}

	host := ev.Invocation
	switch {
	case ev.Output != nil:
		v.showOutput(ev.Output)
	case host == nil:
		// Only the progress display changes.
	case host.Final:
		v.showResult(host)
	case host.Reason != "" && !v.waitReported:
		v.waitReported = true // report only the first waiting host
		v.progress.Clear()
		fmt.Fprintf(v.env.Err, "%s is waiting: %s\n", display.EscapeCell(host.Name), display.EscapeCell(host.Reason))
	}

	v.progress.Show(v.a, v.env.Now())
	return nil
}

// showOutput prints a running host's output with --live, and otherwise records it for the
// progress display. The caller holds the screen lock.
func (v *viewer) showOutput(piece *fleet.OutputPiece) {
	if v.live == nil {
		v.a.RecordOutput(piece)
		return
	}

	v.progress.Clear()
	if piece.Older {
		fmt.Fprintf(v.env.Err, "no live output: %s runs an older release; its output is shown when it finishes\n", display.EscapeCell(piece.Name))
		return
	}
	v.live.add(piece)
}

// showResult prints the result of a finished host, unless results are printed together at the
// end. The caller holds the screen lock.
func (v *viewer) showResult(i *fleet.InvocationEvent) {
	suppressed := v.quiet && i.Status == "Success"
	switch {
	case v.live != nil:
		v.progress.Clear()
		v.live.end(i)
		v.a.written[i.InstanceId] = true
		if i.OutputError != "" {
			fmt.Fprintf(v.env.Err, "%s: %s\n", display.EscapeCell(i.Name), display.EscapeCell(i.OutputError))
		}
		for _, stream := range []string{fleet.StreamStdout, fleet.StreamStderr} {
			noteTruncation(v.env, v.env.Err, display.EscapeCell(i.Name)+": ", v.a, *i, stream)
		}
	case v.stream && v.table && !suppressed:
		v.progress.Clear()
		writeStreamed(v.env, v.a, *i, v.raw)
		v.a.written[i.InstanceId] = true
	}
}

// write prints the results that have not been printed yet.
func (v *viewer) write() {
	linesArePrefixed := v.stream || v.live != nil
	switch {
	case Opt.Diff.Get(v.c):
		writeDiff(v.env, v.env.Out, v.a, v.raw)
	case !v.env.OutTTY && !linesArePrefixed && v.a.Counts.TargetCount == 1:
		// One host's output goes to a pipe or file, so write it without a heading, as ssh would.
		onlyCommand := Opt.Canary.Get(v.c) == "" // --canary sends two commands
		writePlain(v.env, v.a, v.raw, onlyCommand)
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
	if a.sent || a.Counts.TargetCount > 0 {
		fmt.Fprintf(env.Err, "the command continues on the hosts; reattach with: fleet command attach %s\n", a.Command)
	}
	if errors.Is(err, context.Canceled) {
		return cmdenv.ExitError(cmdenv.ExitFailed)
	}
	return err
}

// writeStreamed writes one result. Lines start with "web1: " for stdout, and with "web1! " for stderr.
func writeStreamed(env *cmdenv.Env, a *Answers, i fleet.InvocationEvent, raw bool) {
	i = a.withFullOutput(i)
	name := display.EscapeCell(nameOf(i))
	writeStream(env, env.Out, name+": ", a, i, fleet.StreamStdout, raw)
	writeStream(env, env.Out, name+"! ", a, i, fleet.StreamStderr, raw)
	if i.OutputError != "" {
		fmt.Fprintf(env.Err, "%s: %s\n", name, display.EscapeCell(i.OutputError))
	}
}
