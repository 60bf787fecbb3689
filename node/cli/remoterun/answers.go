package remoterun

import (
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"time"

	"fleet/node/cli/cmdenv"
	"fleet/node/cli/display"
	"fleet/node/fleet"
	"fleet/node/lib/textdiff"
	"fleet/node/operator/run"
	"fleet/node/spec/nodeset"
)

// This file prints the results of a command in three layouts: folded, where hosts with the same
// result share a heading such as "web[01-20] (20)"; as diffs against the most common result; and
// plain, for a single host. Output is untrusted, so it is escaped unless raw (--raw) is set.
//
// A result carries only the start of a long output. That is enough for a table on a terminal. For
// a pipe, a file or JSON, the rest is fetched, as far as it was stored.

// Answers holds the results of one command and tracks which have been printed.
type Answers struct {
	*run.Answers
	sent    bool                  // this process sent the command, so it runs even if the watch fails
	written map[fleet.NodeID]bool // hosts whose results have been printed

	cancelled bool // the user has cancelled the command at the prompt

	// fetchFull fetches the stored output of a truncated result. It is nil if the start is enough.
	fetchFull func(fleet.InvocationEvent) fleet.InvocationEvent

	incomplete bool        // some output is missing, which changes the exit code
	altered    Alterations // how the printed output differs from what the hosts wrote

	// patience is how long to keep watching while no voter responds.
	patience time.Duration
}

// NewAnswers returns an empty set of results for a command.
func NewAnswers(command fleet.CommandID) *Answers {
	return &Answers{Answers: run.NewAnswers(command), written: map[fleet.NodeID]bool{}}
}

// expectHosts records the hosts from which a result is due.
func (a *Answers) expectHosts(nodes []fleet.NodeView) {
	a.Expected = map[fleet.NodeID]string{}
	for _, n := range nodes {
		a.Expected[n.InstanceId] = cmdenv.FirstOf(n.Name, string(n.InstanceId))
	}
}

func (a *Answers) needsFullOutput() bool { return a.fetchFull != nil }

// unwrittenGroups groups the results that have not been printed, the largest group first.
func (a *Answers) unwrittenGroups() []run.Group {
	return a.Groups(a.written)
}

// WriteFolded writes all results, grouping identical ones. Output is indented, so that a host
// cannot spoof another host's heading.
func WriteFolded(env *cmdenv.Env, w io.Writer, a *Answers, raw bool) {
	for _, group := range a.unwrittenGroups() {
		result := group.Example
		noOutput := result.OutputError == "" && result.Stdout.Total == 0 && result.Stderr.Total == 0
		if noOutput && result.Status != "Success" {
			continue // WriteFailures prints the reason
		}
		writeFold(env, w, a, group, raw)
	}
}

// writeHead writes the heading of a group of results.
func writeHead(env *cmdenv.Env, w io.Writer, f run.Group, more string) {
	writeHosts(env, w, f.Hosts)
	if f.Example.Status != "Success" {
		fmt.Fprintf(w, "  %s", env.Paint(env.OutTTY, cmdenv.Red, display.EscapeCell(run.Outcome(f.Example))))
	}
	fmt.Fprintln(w, display.EscapeCell(more))
}

// writeHosts writes the start of a heading, such as "web[01-20] (20)".
func writeHosts(env *cmdenv.Env, w io.Writer, hosts []string) {
	head := fmt.Sprintf("%s (%d)", nodeset.Fold(hosts), len(hosts))
	fmt.Fprint(w, env.Paint(env.OutTTY, cmdenv.Bold, display.EscapeCell(head)))
}

// writeFold writes the heading of a group, and the output that its hosts share.
func writeFold(env *cmdenv.Env, w io.Writer, a *Answers, f run.Group, raw bool) {
	i := a.withFullOutput(f.Example)
	writeHead(env, w, f, "")
	if i.OutputError != "" {
		fmt.Fprintf(env.Err, "%s: %s\n", display.EscapeCell(nodeset.Fold(f.Hosts)), display.EscapeCell(i.OutputError))
	}

	writeStream(env, w, "  ", a, i, fleet.StreamStdout, raw)
	if i.Stderr.Total > 0 {
		fmt.Fprintln(w, "  stderr:")
		writeStream(env, w, "    ", a, i, fleet.StreamStderr, raw)
	}
}

// withFullOutput returns i with its full output, if it is truncated and fetchFull is set.
func (a *Answers) withFullOutput(i fleet.InvocationEvent) fleet.InvocationEvent {
	truncated := i.Stdout.Truncated || i.Stderr.Truncated
	if !a.needsFullOutput() || !truncated {
		return i
	}
	return a.fetchFull(i)
}

// writePlain writes the output of a single-host command without heading or indentation, for a
// pipe or file.
func writePlain(env *cmdenv.Env, to Destination, a *Answers, raw bool) {
	for _, i := range a.Final {
		i = a.withFullOutput(i)

		stdout := run.Text(i.Stdout)
		fmt.Fprint(env.Out, a.altered.Verbatim(to, nameOf(i), stdout, raw))
		noteTruncation(env, env.Err, "", a, i, fleet.StreamStdout)

		rawStderr := raw && !env.ErrTTY
		fmt.Fprint(env.Err, escapeUnless(rawStderr, run.Text(i.Stderr)))
		noteTruncation(env, env.Err, "", a, i, fleet.StreamStderr)

		// OutputCut means that a background process kept the output open, so its end may be missing.
		// For text, the warning from WriteFailures is enough, but binary data would be corrupt.
		if i.Has(fleet.OutputCut) && IsBinary(stdout) {
			a.incomplete = true
		}
		if i.OutputError != "" {
			fmt.Fprintf(env.Err, "%s\n", display.EscapeCell(i.OutputError))
		}
	}
}

// writeDiff writes the most common result, and a diff against it for each other group.
func writeDiff(env *cmdenv.Env, w io.Writer, a *Answers, raw bool) {
	folds := a.unwrittenGroups()
	if len(folds) == 0 {
		return
	}

	commonest := folds[0]
	writeFold(env, w, a, commonest, raw)
	for _, f := range folds[1:] {
		if f.Example.OutputError != "" {
			writeFold(env, w, a, f, raw)
			continue
		}
		writeHead(env, w, f, "  differs from "+nodeset.Fold(commonest.Hosts))
		writeOutputDiff(env, w, a, commonest.Example, f.Example, raw)
	}
}

// writeOutputDiff writes how the stdout and stderr of other differ from those of base.
func writeOutputDiff(env *cmdenv.Env, w io.Writer, a *Answers, base, other fleet.InvocationEvent, raw bool) {
	streams := []struct {
		name     string
		old, new fleet.OutputText
	}{
		{"stdout", base.Stdout, other.Stdout},
		{"stderr", base.Stderr, other.Stderr},
	}

	same := true
	for _, s := range streams {
		lines := textdiff.Unified(run.Text(s.old), run.Text(s.new))
		if len(lines) > 0 {
			same = false
			if s.name == "stderr" {
				fmt.Fprintln(w, "  stderr:")
			} else {
				a.altered.recordAltered(nameOf(other), run.Text(s.new))
			}
			writeDiffLines(env, w, lines, raw)
		}
		if s.old.Truncated || s.new.Truncated {
			fmt.Fprintf(w, "  ... only the first %s of %s were compared\n", display.Size(fleet.MaxEventOutput), s.name)
		}
	}
	if same {
		fmt.Fprintln(w, "  (the same output)")
	}
}

func writeDiffLines(env *cmdenv.Env, w io.Writer, lines []string, raw bool) {
	for _, l := range lines {
		text := escapeUnless(raw, l)
		text = strings.ReplaceAll(text, "\n", "\n  ") // indent the "No newline at end of file" marker
		switch l[0] {
		case '-':
			text = env.Paint(env.OutTTY, cmdenv.Red, text)
		case '+':
			text = env.Paint(env.OutTTY, cmdenv.Green, text)
		}
		fmt.Fprintf(w, "  %s\n", text)
	}
}

// writeStream writes one output stream, indented, and reports any truncation.
func writeStream(env *cmdenv.Env, w io.Writer, indent string, a *Answers, i fleet.InvocationEvent, stream string, raw bool) {
	output := run.Text(*run.Stream(&i, stream))
	if stream == fleet.StreamStdout {
		a.altered.recordAltered(nameOf(i), output)
	}
	fmt.Fprint(w, prefixLines(indent, escapeUnless(raw, output)))
	noteTruncation(env, w, indent, a, i, stream)
}

// noteTruncation reports that a stream is truncated: inline on a terminal, and otherwise on
// stderr so that piped output stays intact. In the second case, it also sets a.incomplete.
func noteTruncation(env *cmdenv.Env, w io.Writer, indent string, a *Answers, i fleet.InvocationEvent, stream string) {
	output := run.Stream(&i, stream)
	if !output.Truncated {
		return
	}

	host := display.EscapeCell(a.Argument(i))
	note := a.truncationNote(host, stream, output)
	if a.needsFullOutput() {
		a.incomplete = true
		fmt.Fprintf(env.Err, "%s: %s %s\n", host, stream, note)
	} else {
		fmt.Fprintf(w, "%s%s\n", indent, note)
	}
	ShowEnd(env.Err, host, stream, output.End)
}

// truncationNote returns the size of a truncated stream and, if that helps, the command that
// prints more of it.
func (a *Answers) truncationNote(host, stream string, output *fleet.OutputText) string {
	command := fmt.Sprintf("fleet command output %s %s", a.Command, host)
	if stream == fleet.StreamStderr {
		command += " --stderr"
	}

	total := display.Size(output.Total)
	partlyStored := output.Kept < output.Total
	switch {
	case output.Kept == 0:
		return fmt.Sprintf("... truncated: %s in total, none stored", total)
	case partlyStored && a.needsFullOutput():
		return fmt.Sprintf("... truncated: %s in total, first %s stored", total, display.Size(output.Kept))
	case partlyStored:
		return fmt.Sprintf("... truncated: %s in total, first %s stored: %s", total, display.Size(output.Kept), command)
	}
	return fmt.Sprintf("... truncated: %s in total: %s", total, command)
}

// ShowEnd prints the last lines of output that was too long to store.
func ShowEnd(w io.Writer, host, stream, end string) {
	if end == "" || IsBinary(end) {
		return
	}

	const maxLines = 10
	const maxLineBytes = 500
	lines := strings.Split(strings.TrimSuffix(end, "\n"), "\n")
	lastLines := lines[max(0, len(lines)-maxLines):]

	fmt.Fprintf(w, "%s: %s ends with:\n", host, stream)
	for _, line := range lastLines {
		tail := line[max(0, len(line)-maxLineBytes):]
		fmt.Fprintln(w, "  "+display.EscapeCell(tail))
	}
}

// WriteFailures lists the hosts that failed, and the warnings of those that succeeded.
func WriteFailures(env *cmdenv.Env, w io.Writer, a *run.Answers) {
	for n, f := range a.Failures() {
		if n == 0 {
			fmt.Fprintln(w, "\nnot successful:")
		}
		line := display.EscapeCell(nodeset.Fold(f.Hosts)) + "  " + env.Paint(env.ErrTTY, cmdenv.Red, display.EscapeCell(f.Outcome))
		if f.Reason != "" {
			line += ": " + display.EscapeCell(fleet.PlainReason(f.Reason))
		}
		fmt.Fprintf(w, "  %s\n", line)
		if f.Remedy != "" {
			fmt.Fprintln(w, env.Wrap(0, "    "+display.EscapeCell(f.Remedy)))
		}
	}

	remarks := a.Remarks()
	if len(remarks) > 0 {
		fmt.Fprintln(w, "\nsuccessful, with warnings:")
	}
	for _, reason := range slices.Sorted(maps.Keys(remarks)) {
		fmt.Fprintf(w, "  %s  %s\n", display.EscapeCell(nodeset.Fold(remarks[reason])), display.EscapeCell(fleet.PlainReason(reason)))
	}
}
