package remoterun

// This file updates the screen while a remote command runs, as a voter reports each host's output and
// result.

import (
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
