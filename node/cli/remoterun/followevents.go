package remoterun

// This file updates the screen while a remote command runs, as a voter reports each host's output and
// result.

import (
	"bytes"
	"errors"
	"fmt"

	"fleet/node/cli/cmdenv"
	"fleet/node/cli/display"
	"fleet/node/fleet"
)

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
	case ev.Output != nil && v.unfolds(ev.Output):
		v.unfold(ev.Output)
		return errUnfold
	case ev.Output != nil:
		v.showOutput(ev.Output)
	case host == nil:
		// Only the progress display changes.
	case host.Final:
		v.showResult(host)
	case host.Reason != "" && !v.waitReported && v.env.ErrTTY:
		v.waitReported = true // report only the first waiting host
		v.progress.Clear()
		fmt.Fprintf(v.env.Err, "%s is waiting: %s\n", display.EscapeCell(host.Name), display.EscapeCell(host.Reason))
	}

	v.progress.Show(v.a, v.env.Now())
	return nil
}

// errUnfold ends a watch that has only samples of the output, so that the next one can stream all of it.
//
// A single host's output has nothing to be folded with, so a terminal need not wait for its end. The
// voter sends the first sample after two seconds, which spares most commands the second watch.
var errUnfold = errors.New("the output is streamed from now on")

// unfolds reports whether a sample shows that the only host of a command is writing lines of text. The
// caller holds the screen lock.
func (v *viewer) unfolds(sample *fleet.OutputPiece) bool {
	if !v.mayUnfold || v.live != nil || v.a.Counts.TargetCount != 1 || len(v.a.Final) > 0 {
		return false
	}
	hasLines := bytes.ContainsRune(sample.Stdout, '\n') || bytes.ContainsRune(sample.Stderr, '\n')
	return hasLines && !IsBinary(string(sample.Stdout))
}

// unfold prints the heading of the sample's host, below which its output then appears as it is
// written. The caller holds the screen lock.
func (v *viewer) unfold(sample *fleet.OutputPiece) {
	v.progress.Clear()
	clear(v.a.Active)
	writeHosts(v.env, v.env.Out, []string{cmdenv.FirstOf(sample.Name, string(sample.Next.InstanceId))})
	fmt.Fprintln(v.env.Out)

	v.live = newLiveOutput(v.env.Out, v.raw, &v.a.altered)
	v.live.indented = true
}

// showOutput prints a running host's output if it is streamed. The progress display gets what is not
// printed, such as a progress bar that never ends its line. The caller holds the screen lock.
func (v *viewer) showOutput(piece *fleet.OutputPiece) {
	if v.live == nil {
		v.a.RecordOutput(piece)
		return
	}

	v.progress.Clear()
	v.live.add(piece)
	if v.live.indented && len(v.live.partial) > 0 {
		v.a.RecordOutput(piece)
	} else {
		delete(v.a.Active, piece.Next.InstanceId)
	}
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
