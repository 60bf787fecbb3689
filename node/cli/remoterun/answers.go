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

// Answers holds the results of one command and tracks which have been printed.
type Answers struct {
	*run.Answers
	sent    bool                  // this process sent the command, so it runs even if the watch fails
	written map[fleet.NodeID]bool // hosts whose results have been printed

	// fetchFull fetches the full stored output of a truncated result; it is nil on a terminal.
	// incomplete is set if some output is missing.
	fetchFull  func(fleet.InvocationEvent) fleet.InvocationEvent
	incomplete bool

	altered Alterations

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

// WriteFolded writes all results, grouping identical ones. Output is indented, so that a host
// cannot spoof another host's heading.
func WriteFolded(env *cmdenv.Env, w io.Writer, a *Answers, raw bool) {
	for _, f := range a.Groups(a.written, a.fetchFull != nil) {
		i := f.Example
		noOutput := i.OutputError == "" && i.Stdout.Total == 0 && i.Stderr.Total == 0
		if noOutput && i.Status != "Success" {
			continue // WriteFailures prints the reason
		}
		writeFold(env, w, a, f, raw)
	}
}

// writeHead writes the heading of a group of results.
func writeHead(env *cmdenv.Env, w io.Writer, f run.Group, more string) {
	head := fmt.Sprintf("%s (%d)", nodeset.Fold(f.Hosts), len(f.Hosts))
	fmt.Fprint(w, env.Paint(env.OutTTY, cmdenv.Bold, display.EscapeCell(head)))
	if f.Example.Status != "Success" {
		fmt.Fprintf(w, "  %s", env.Paint(env.OutTTY, cmdenv.Red, display.EscapeCell(run.Outcome(f.Example))))
	}
	fmt.Fprintln(w, display.EscapeCell(more))
}

func writeFold(env *cmdenv.Env, w io.Writer, a *Answers, f run.Group, raw bool) {
	i := a.full(f.Example)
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

// full returns i with its full output, if it is truncated and fetchFull is set.
func (a *Answers) full(i fleet.InvocationEvent) fleet.InvocationEvent {
	truncated := i.Stdout.Truncated || i.Stderr.Truncated
	if a.fetchFull == nil || !truncated {
		return i
	}
	return a.fetchFull(i)
}

// writePlain writes the output of a single-host command without heading or indentation, for a
// pipe or file. sole is false if another command's output goes there too.
func writePlain(env *cmdenv.Env, a *Answers, raw, sole bool) {
	for _, i := range a.Final {
		i = a.full(i)

		stdout := run.Text(i.Stdout)
		exact := raw || (sole && SavesExactly(env, stdout))
		fmt.Fprint(env.Out, a.altered.Verbatim(nameOf(i), stdout, exact))
		noteTruncation(env, env.Err, "", a, i, fleet.StreamStdout)

		fmt.Fprint(env.Err, a.altered.Verbatim(nameOf(i), run.Text(i.Stderr), raw && !env.ErrTTY))
		noteTruncation(env, env.Err, "", a, i, fleet.StreamStderr)

		// The end of the data may be missing. WriteFailures prints the host's warning.
		if fleet.OutputCut.In(i.Reason) && IsBinary(stdout) {
			a.incomplete = true
		}
		if i.OutputError != "" {
			fmt.Fprintf(env.Err, "%s\n", display.EscapeCell(i.OutputError))
		}
	}
}

// writeDiff writes the most common result, and a diff against it for each other group.
func writeDiff(env *cmdenv.Env, w io.Writer, a *Answers, raw bool) {
	folds := a.Groups(a.written, a.fetchFull != nil)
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
			}
			a.altered.check(nameOf(other), run.Text(s.new))
			writeDiffLines(env, w, &a.altered, lines, raw)
		}
		if s.old.Truncated || s.new.Truncated {
			fmt.Fprintf(w, "  ... only the first %s of %s were compared\n", display.Size(fleet.MaxEventOutput), s.name)
		}
	}
	if same {
		fmt.Fprintln(w, "  (the same output)")
	}
}

func writeDiffLines(env *cmdenv.Env, w io.Writer, altered *Alterations, lines []string, raw bool) {
	for _, l := range lines {
		text := l
		if !raw {
			text = altered.escape(l)
		}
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
	fmt.Fprint(w, a.altered.Prefixed(nameOf(i), indent, output, raw))
	noteTruncation(env, w, indent, a, i, stream)
}

// noteTruncation reports that a stream is truncated: inline on a terminal, and otherwise on
// stderr so that piped output stays intact. In the second case, it also sets a.incomplete.
func noteTruncation(env *cmdenv.Env, w io.Writer, indent string, a *Answers, i fleet.InvocationEvent, stream string) {
	o := run.Stream(&i, stream)
	if !o.Truncated {
		return
	}

	name := display.EscapeCell(a.Argument(i))
	more := fmt.Sprintf("fleet command output %s %s", a.Command, name)
	if stream == fleet.StreamStderr {
		more += " --stderr"
	}

	piped := a.fetchFull != nil
	if piped {
		a.incomplete = true
		w = env.Err
		indent = name + ": " + stream + " "
	}

	switch {
	case o.Kept == 0:
		fmt.Fprintf(w, "%s... truncated: %s in total, none stored\n", indent, display.Size(o.Total))
	case o.Kept < o.Total && piped:
		fmt.Fprintf(w, "%s... truncated: %s in total, first %s stored\n", indent, display.Size(o.Total), display.Size(o.Kept))
	case o.Kept < o.Total:
		fmt.Fprintf(w, "%s... truncated: %s in total, first %s stored: %s\n", indent, display.Size(o.Total), display.Size(o.Kept), more)
	default:
		fmt.Fprintf(w, "%s... truncated: %s in total: %s\n", indent, display.Size(o.Total), more)
	}
	ShowEnd(env.Err, name, stream, o.End)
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
			fmt.Fprintf(w, "    %s\n", display.EscapeCell(f.Remedy))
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
