package remoterun

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"sync"
	"time"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/cli/cmdenv"
	"fleet/node/cli/display"
	"fleet/node/fleet"
	"fleet/node/lib/bounded"
	"fleet/node/lib/sleep"
	"fleet/node/operator/run"
	"fleet/node/operator/targets"
	"fleet/node/spec/nodeset"
	"fleet/node/ssm"
)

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
type viewer struct {
	env *cmdenv.Env
	c   *cli.Context
	api *client.Client
	raw bool

	table  bool
	quiet  bool        // print nothing for hosts that succeed
	stream bool        // print each result as its host finishes
	live   *liveOutput // nil without --live

	screen         sync.Mutex // guards the fields below, and all output until the watch ends
	a              *Answers
	progress       *Progress
	lastEvent      time.Time // when the last event arrived
	lastCheck      time.Time // time of the last check for offline hosts
	resultsAtCheck int       // number of results at that check
	offlineNames   string    // offline hosts last reported to the user
	waitReported   bool      // a host's reason for waiting has been printed
	offlineCount   int       // number of offline hosts that are still pending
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
	req := fleet.WatchCommandRequest{CommandId: a.Command, Output: true}
	if Opt.Live.Get(c) {
		v.live = newLiveOutput(env.Out, v.raw, &a.altered)
		req.Live = &fleet.LiveOutput{}
		req.Output = false
	} else if v.progress.W != nil {
		req.Live = &fleet.LiveOutput{Newest: true}
	}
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

	older := func() {
		if v.live != nil {
			fmt.Fprintln(v.env.Err, "no live output: the voter runs an older release; output is shown as each host finishes")
		}
	}
	ended := make(chan error, 1)
	go func() { ended <- v.watch(ctx, req, older) }()

	err := v.await(ctx, ended, stop)
	stop(nil)
	v.checks.Wait()
	return err
}

// finish prints the remaining results and returns the exit status. waitErr is why the wait ended early.
func (v *viewer) finish(began time.Time, waitErr error) error {
	a := v.a
	notReached := errors.Is(waitErr, errNotReached)
	detached := waitErr != nil && !notReached

	v.progress.Clear()
	if detached && a.Counts.TargetCount == 0 {
		return reportDetached(v.env, a, waitErr) // no events were received
	}
	if !v.table {
		a.fetchAllOutput() // a table fetches each result as it prints it
	}
	if v.quiet && !detached && a.Counts.SuccessCount == a.Counts.TargetCount {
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
		full := a.full(i)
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
	if others := v.a.Counts.TargetCount - len(v.a.Final) - len(missing); others > 0 {
		text += fmt.Sprintf(" and %d that did not start", others)
	}
	fmt.Fprintf(v.env.Err, "no result yet: %s\n", display.EscapeCell(text))
}

// event handles one watch event.
func (v *viewer) event(ev fleet.WatchEvent) error {
	v.screen.Lock()
	defer v.screen.Unlock()

	v.a.Add(ev)
	if ev.Output != nil || ev.Invocation != nil {
		v.lastEvent = v.env.Now()
	}

	switch i := ev.Invocation; {
	case ev.Output != nil:
		v.showOutput(ev.Output)
	case i == nil:
	// Only the progress display changes.
	case i.Final:
		v.showResult(i)
	case i.Reason != "" && !v.waitReported:
		v.waitReported = true // report only the first waiting host
		v.progress.Clear()
		fmt.Fprintf(v.env.Err, "%s is waiting: %s\n", display.EscapeCell(i.Name), display.EscapeCell(i.Reason))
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
		writePlain(v.env, v.a, v.raw, Opt.Canary.Get(v.c) == "")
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
	full, err := x.full(ctx, i)
	if x.Incomplete {
		v.a.incomplete = true
	}
	if err != nil {
		v.a.incomplete = true
		fmt.Fprintf(v.env.Err, "%s: %s\n", display.EscapeCell(i.Name), display.EscapeCell(err.Error()))
	}
	return full
}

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

	interrupt := v.c.Context
	offlineHosts := make(chan map[fleet.NodeID]fleet.NodeView, 1)

	for {
		select {
		case err := <-ended:
			return err
		case <-ticker.C:
			v.screen.Lock()
			v.progress.Show(v.a, v.env.Now())
			v.checkOffline(ctx, offlineHosts)
			if v.onlyUnreachableLeft() {
				stop(errNotReached)
			}
			v.screen.Unlock()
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

			nextInterrupt := v.prompt(context.Cause(interrupt))
			if nextInterrupt == nil { // the user detaches
				stop(context.Cause(interrupt))
				return <-ended
			}
			var done context.CancelFunc
			interrupt, done = nextInterrupt()
			defer done() // at most one per Ctrl-C, so deferring in a loop is safe
		}
	}
}

// prompt calls PromptOnInterrupt. It holds the screen lock, so that nothing overwrites the prompt.
func (v *viewer) prompt(cause error) func() (context.Context, context.CancelFunc) {
	v.screen.Lock()
	defer v.screen.Unlock()

	cancel := func(ctx context.Context) error { return run.Cancel(ctx, v.api, v.a.Command, nil) }
	return PromptOnInterrupt(v.env, v.a, cause, v.progress, cancel)
}

// onlyUnreachableLeft reports whether all pending hosts are offline and the delivery deadline
// has passed. The caller holds the screen lock.
func (v *viewer) onlyUnreachableLeft() bool {
	pending := v.a.Counts.TargetCount - v.a.Counts.CompletedCount
	onlyOffline := v.offlineCount > 0 && pending == v.offlineCount
	return onlyOffline && !v.api.Time().Before(run.ReachBy(v.a.Counts))
}

// errNotReached ends the wait once the delivery deadline has passed and only offline hosts are
// pending. Their final status is committed a minute later, to allow for clock skew, and the
// user need not wait for that.
var errNotReached = errors.New("not reached in time")

// offlineCheckInterval is how often pending hosts are checked for being offline.
const offlineCheckInterval = 5 * time.Second

// busyFrom is the number of new results above which a check for offline hosts is skipped. Each
// check makes the voters exchange heartbeat data for all hosts.
const busyFrom = 100

// checkOffline checks whether the pending hosts are offline, once no host is running the
// command. If a pending host is online, the wait continues until its result is committed with
// a reason.
func (v *viewer) checkOffline(ctx context.Context, found chan<- map[fleet.NodeID]fleet.NodeView) {
	now := v.env.Now()
	counts := v.a.Counts
	pending := counts.TargetCount - counts.CompletedCount
	if counts.TargetCount == 0 || pending == 0 {
		return
	}

	active := counts.InProgressCount + counts.CancellingCount + counts.StagedCount + counts.ReleasedCount
	resultsInFlight := len(v.a.Final) < counts.CompletedCount
	checkedRecently := !v.lastCheck.IsZero() && now.Sub(v.lastCheck) < offlineCheckInterval
	if active > 0 || resultsInFlight || checkedRecently {
		return
	}

	v.lastCheck = now
	newResults := counts.CompletedCount - v.resultsAtCheck
	v.resultsAtCheck = counts.CompletedCount
	if newResults > busyFrom && pending > busyFrom {
		return
	}

	late := v.api.Time().After(run.ReachBy(counts))
	var names map[fleet.NodeID]string
	if v.a.Expected != nil {
		names = v.a.Undelivered()
	}

	// The caller holds the screen lock, so the requests run in the background.
	v.checks.Go(func() {
		ctx, cancel := context.WithTimeout(ctx, offlineCheckInterval)
		defer cancel()

		if names == nil {
			names = run.Pending(ctx, v.api, v.a.Command)
		}
		if len(names) != pending {
			return
		}

		if all, err := targets.Offline(ctx, v.api, names, late); err == nil && len(all) == pending {
			select {
			case found <- all:
			case <-ctx.Done(): // the watch has ended
			}
		}
	})
}

// reportOffline is called when only offline hosts are pending. It prints the results so far
// and the delivery deadline.
func (v *viewer) reportOffline(lost map[fleet.NodeID]fleet.NodeView) {
	var names []string
	for id, n := range lost {
		if _, answered := v.a.Final[id]; answered {
			return // the host reconnected
		}
		names = append(names, cmdenv.FirstOf(n.Name, string(id)))
	}

	text := nodeset.Fold(names)
	v.offlineCount = len(lost)
	known := text == v.offlineNames
	v.offlineNames = text

	until := run.ReachBy(v.a.Counts)
	left := until.Sub(v.api.Time())
	if known || left <= 0 || !v.table || v.quiet {
		return
	}

	v.progress.Clear()
	if !Opt.Diff.Get(v.c) {
		v.write()
	}
	fmt.Fprintf(v.env.Err, "waiting until %s (%s) for offline hosts: %s\n",
		until.Format("15:04:05"), display.Short(left), offlineAdvice(display.EscapeCell(text), cmdenv.Opt.Online.Get(v.c)))
}

// offlineAdvice appends a hint about --online to a list of hosts, unless that flag is already set.
func offlineAdvice(hosts string, online bool) string {
	if online {
		return hosts
	}
	return hosts + "; use --online to skip them"
}

// PromptOnInterrupt asks the user whether to detach, cancel or keep waiting after Ctrl-C. It
// returns a function that creates the context for further waiting, or nil to detach. After a
// cancellation, the wait continues until all hosts have confirmed.
func PromptOnInterrupt(env *cmdenv.Env, a *Answers, cause error, p *Progress,
	cancel func(context.Context) error) func() (context.Context, context.CancelFunc) {
	var interrupted cmdenv.Interrupted
	ctrlC := errors.As(cause, &interrupted) && interrupted.Signal == os.Interrupt
	canPrompt := env.InTTY && env.ErrTTY && env.NewSignalContext != nil
	if !ctrlC || !canPrompt {
		return nil
	}

	// Another Ctrl-C detaches. Uncaught, it would kill the process before any result is printed.
	prompt, stop := env.NewSignalContext()
	defer stop()

	p.Clear()
	summary := "no result yet"
	if a.Counts.TargetCount > 0 {
		summary = a.Totals()
	}
	fmt.Fprintf(env.Err, "\n%s: fleet command attach %s\n[d]etach (it keeps running), [c]ancel, or continue waiting? [d/c/Enter] ", summary, a.Command)
	answer, answered := readAnswer(prompt, env)

	switch {
	case !answered:
		fmt.Fprintln(env.Err)
		return nil
	case strings.HasPrefix(answer, "d"):
		return nil
	case strings.HasPrefix(answer, "c"):
		if err := cancel(prompt); err != nil {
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

// writeStreamed writes one result, prefixing each line with the host name.
func writeStreamed(env *cmdenv.Env, a *Answers, i fleet.InvocationEvent, raw bool) {
	i = a.full(i)
	name := display.EscapeCell(nameOf(i))
	writeStream(env, env.Out, name+": ", a, i, fleet.StreamStdout, raw)
	writeStream(env, env.Out, name+"! ", a, i, fleet.StreamStderr, raw)
	if i.OutputError != "" {
		fmt.Fprintf(env.Err, "%s: %s\n", name, display.EscapeCell(i.OutputError))
	}
}

// progressWidth is the line limit if the terminal width is unknown. A wrapped line could not
// be erased.
const progressWidth = 79

// Progress is a multi-line progress display that is redrawn in place.
type Progress struct {
	W     io.Writer // nil disables the display
	width int       // 0 if unknown
	Began time.Time
	last  time.Time // time of the last redraw
	rows  int       // number of rows on the screen
}

func newProgress(env *cmdenv.Env, wanted bool, began time.Time) *Progress {
	if !wanted || !env.ErrTTY || env.Getenv("TERM") == "dumb" {
		return &Progress{}
	}

	width := 0
	if env.OutTTY && env.Width > 1 {
		width = env.Width - 1
	}
	return &Progress{W: env.Err, width: width, Began: began}
}

// Show redraws the display, unless it is disabled or was just drawn.
func (p *Progress) Show(a *Answers, now time.Time) {
	drawnRecently := p.rows > 0 && now.Sub(p.last) < minRedrawInterval
	if p.W == nil || drawnRecently {
		return
	}

	lines := append([]string{progressText(a, now.Sub(p.Began), now)}, a.running(now)...)
	for i, line := range lines {
		lines[i] = display.CutWidth(display.EscapeCell(line), cmp.Or(p.width, progressWidth))
	}
	_, _ = io.WriteString(p.W, p.wipe()+strings.Join(lines, "\n"))
	p.last = now
	p.rows = len(lines)
}

// wipe returns the escape sequences that erase the display.
func (p *Progress) wipe() string {
	const eraseLine, cursorUp = "\x1b[K", "\x1b[A"
	return "\r" + eraseLine + strings.Repeat(cursorUp+eraseLine, max(0, p.rows-1))
}

// explainAfter is how long a wait lasts before its cause is shown.
const explainAfter = 5 * time.Second

// minDoneForEstimate is how many hosts must finish before the time left is estimated.
const minDoneForEstimate = 5

// progressText returns the counts and the elapsed time and, once a few hosts have finished,
// the rate and the estimated time left.
func progressText(a *Answers, elapsed time.Duration, now time.Time) string {
	done, all := a.Counts.CompletedCount, a.Counts.TargetCount
	text := fmt.Sprintf("%d of %d done", done, all)
	text += CountIfAny(a.Counts.ErrorCount, "failed") + CountIfAny(a.Counts.InProgressCount, "running")
	text += CountIfAny(a.Counts.ReleasedCount, "starting") + CountIfAny(a.Counts.StagedCount, "queued")
	if a.Counts.TerminatedCount > 0 {
		text += ", stopped after too many errors"
	}

	text += ", " + display.Short(elapsed)
	if done >= minDoneForEstimate && done < all && elapsed >= time.Second {
		rate := float64(done) / elapsed.Seconds()
		left := time.Duration(float64(all-done) / rate * float64(time.Second))
		text += fmt.Sprintf(" (%.1f/s, about %s left)", rate, display.Short(left))
	}

	// An offline host is awaited until the delivery deadline. Show the deadline so that the
	// command does not appear to hang.
	pending := all - done - a.Counts.InProgressCount - a.Counts.CancellingCount - a.Counts.StagedCount - a.Counts.ReleasedCount
	if left := run.ReachBy(a.Counts).Sub(now); pending > 0 && elapsed >= explainAfter && left > 0 {
		text += fmt.Sprintf(", %d not reached, giving up in %s", pending, display.Short(left))
	}

	// A host can be counted as done before its result arrives. Name the remaining hosts only if
	// the list agrees with the counts.
	if missing := a.Busy(); len(missing) > 0 && len(missing) <= all-done && len(a.Active) == 0 {
		text += ", waiting for " + nodeset.Fold(missing)
	}
	return text
}

// Clear erases the display, so that other output can take its place.
func (p *Progress) Clear() {
	if p.rows > 0 {
		_, _ = io.WriteString(p.W, p.wipe())
		p.rows = 0
	}
}

// maxChecked is how many running hosts are checked for missed heartbeats at a time.
const maxChecked = 1000

// explainWait reports hosts that go offline after accepting the command, until ctx ends.
func (v *viewer) explainWait(ctx context.Context) {
	reported := map[fleet.NodeID]bool{}
	explainPause := v.live != nil && v.progress.W == nil // a progress line would already name the remaining hosts
	completed := 0

	for sleep.For(ctx, offlineCheckInterval) {
		v.screen.Lock()
		newResults := len(v.a.Final) - completed
		completed = len(v.a.Final)
		if newResults > busyFrom {
			v.screen.Unlock()
			continue
		}

		open := v.hostsToCheck(reported)
		if explainPause && len(open) > 0 && v.env.Now().Sub(v.lastEvent) >= explainAfter {
			explainPause = false
			fmt.Fprintf(v.env.Err, "no new output; waiting for %s\n", display.EscapeCell(nodeset.Fold(v.a.Busy())))
		}
		v.screen.Unlock()

		for _, id := range v.reportMissedHeartbeats(ctx, open) {
			reported[id] = true
		}
	}
}

// hostsToCheck returns the names, by ID, of up to maxChecked unfinished hosts that have not been
// reported as offline. The caller holds the screen lock.
func (v *viewer) hostsToCheck(reported map[fleet.NodeID]bool) map[fleet.NodeID]string {
	open := map[fleet.NodeID]string{}
	for id, i := range v.a.Open {
		if !reported[id] && len(open) < maxChecked {
			open[id] = cmdenv.FirstOf(i.Name, string(id))
		}
	}
	return open
}

// reportMissedHeartbeats asks the voters which of the hosts are offline. It prints and returns
// those that still have no result.
func (v *viewer) reportMissedHeartbeats(ctx context.Context, hosts map[fleet.NodeID]string) (reported []fleet.NodeID) {
	asking, cancel := context.WithTimeout(ctx, offlineCheckInterval)
	offline, _ := targets.Offline(asking, v.api, hosts, true) // retried in the next round
	cancel()

	v.screen.Lock()
	defer v.screen.Unlock()

	var names []string
	for id := range offline {
		if _, waiting := v.a.Open[id]; waiting {
			reported = append(reported, id)
			names = append(names, hosts[id])
		}
	}
	if len(names) > 0 {
		v.progress.Clear()
		fmt.Fprintf(v.env.Err, "no recent heartbeat from %s; waiting for a reconnect or the command's timeout\n", display.EscapeCell(nodeset.Fold(names)))
	}
	return reported
}
