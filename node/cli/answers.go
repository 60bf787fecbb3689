package cli

import (
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"

	"fleet/node/fleet"
	"fleet/node/operator/run"
	"fleet/node/spec/nodeset"
)

// answers is what the hosts of one command said, and how much of it has been shown.
type answers struct {
	*run.Answers
	sent    bool                  // by this program: it goes on whatever becomes of the watching
	written map[fleet.NodeID]bool // whose answers stand on the screen

	// whole gives an answer with all of its output that was kept, where the first
	// of it is not enough; nil on a terminal. part is whether some is missing.
	whole func(fleet.InvocationEvent) fleet.InvocationEvent
	part  bool
}

func newAnswers(command fleet.CommandID) *answers {
	return &answers{Answers: run.NewAnswers(command), written: map[fleet.NodeID]bool{}}
}

// writeFolded writes every answer, equal ones once. Output is indented, so that
// no host can write a line that looks like the head of another's.
func (e *env) writeFolded(w io.Writer, a *answers, raw bool) {
	for _, f := range a.Groups(a.written, a.whole != nil) {
		i := f.Example
		if i.OutputError == "" && i.Stdout.Total == 0 && i.Stderr.Total == 0 && i.Status != "Success" {
			continue // nothing to show: the list of who did not succeed says why
		}
		e.writeFold(w, a, f, raw)
	}
}

// writeHead writes the line above a group's answer.
func (e *env) writeHead(w io.Writer, f run.Group, more string) {
	head := fmt.Sprintf("%s (%d)", nodeset.Fold(f.Hosts), len(f.Hosts))
	fmt.Fprint(w, e.paint(e.outTTY, bold, escapeCell(head)))
	if f.Example.Status != "Success" {
		fmt.Fprintf(w, "  %s", e.paint(e.outTTY, red, escapeCell(run.Outcome(f.Example))))
	}
	fmt.Fprintln(w, escapeCell(more))
}

func (e *env) writeFold(w io.Writer, a *answers, f run.Group, raw bool) {
	i := a.full(f.Example)
	e.writeHead(w, f, "")
	if i.OutputError != "" {
		fmt.Fprintf(e.err, "%s: %s\n", escapeCell(nodeset.Fold(f.Hosts)), escapeCell(i.OutputError))
	}
	e.writeStream(w, "  ", a, i, fleet.StreamStdout, raw)
	if i.Stderr.Total > 0 {
		fmt.Fprintln(w, "  stderr:")
		e.writeStream(w, "    ", a, i, fleet.StreamStderr, raw)
	}
}

// full is an answer with all of its output where that is wanted.
func (a *answers) full(i fleet.InvocationEvent) fleet.InvocationEvent {
	if a.whole == nil || !i.Stdout.Truncated && !i.Stderr.Truncated {
		return i
	}
	return a.whole(i)
}

// writePlain writes what the only host of a command wrote as it is, for a
// program or a file.
func (e *env) writePlain(a *answers, raw bool) {
	for _, i := range a.Final {
		i = a.full(i)
		for stream, w := range map[string]io.Writer{fleet.StreamStdout: e.out, fleet.StreamStderr: e.err} {
			text := run.Text(*run.Stream(&i, stream))
			if !raw {
				text = escape(text)
			}
			_, _ = io.WriteString(w, text) // e.out keeps the error
			e.sayCut(e.err, "", a, i, stream)
		}
		if i.OutputError != "" {
			fmt.Fprintf(e.err, "%s\n", escapeCell(i.OutputError))
		}
	}
}

// writeDiff writes the answer of the largest group, and how those of the others
// differ from it.
func (e *env) writeDiff(w io.Writer, a *answers, raw bool) {
	folds := a.Groups(a.written, a.whole != nil)
	if len(folds) == 0 {
		return
	}
	e.writeFold(w, a, folds[0], raw)
	most := folds[0].Example
	for _, f := range folds[1:] {
		i := f.Example
		if i.OutputError != "" {
			e.writeFold(w, a, f, raw)
			continue
		}
		e.writeHead(w, f, "  differs from "+nodeset.Fold(folds[0].Hosts))
		same := true
		for _, s := range []struct {
			name     string
			old, new fleet.OutputText
		}{{"stdout", most.Stdout, i.Stdout}, {"stderr", most.Stderr, i.Stderr}} {
			lines := unifiedDiff(run.Text(s.old), run.Text(s.new))
			if len(lines) > 0 {
				same = false
				if s.name == "stderr" {
					fmt.Fprintln(w, "  stderr:")
				}
				e.writeDiffLines(w, lines, raw)
			}
			if s.old.Truncated || s.new.Truncated {
				fmt.Fprintf(w, "  ... only the first %s of %s were compared\n", size(fleet.MaxEventOutput), s.name)
			}
		}
		if same {
			fmt.Fprintln(w, "  (the same output)")
		}
	}
}

func (e *env) writeDiffLines(w io.Writer, lines []string, raw bool) {
	for _, l := range lines {
		text := l
		if !raw {
			text = escape(l)
		}
		text = strings.ReplaceAll(text, "\n", "\n  ") // that a line has no end
		switch l[0] {
		case '-':
			text = e.paint(e.outTTY, red, text)
		case '+':
			text = e.paint(e.outTTY, green, text)
		}
		fmt.Fprintf(w, "  %s\n", text)
	}
}

// writeStream writes one stream, indented, and says where the rest is.
func (e *env) writeStream(w io.Writer, indent string, a *answers, i fleet.InvocationEvent, stream string, raw bool) {
	text := run.Text(*run.Stream(&i, stream))
	if !raw {
		text = escape(text)
	}
	if text != "" {
		for line := range strings.SplitSeq(strings.TrimSuffix(text, "\n"), "\n") {
			fmt.Fprintf(w, "%s%s\n", indent, line)
		}
	}
	e.sayCut(w, indent, a, i, stream)
}

// sayCut says that a stream is not all here: on a terminal in its place, else
// beside the result, which a program reads.
func (e *env) sayCut(w io.Writer, indent string, a *answers, i fleet.InvocationEvent, stream string) {
	o := run.Stream(&i, stream)
	if !o.Truncated {
		return
	}
	name := escapeCell(a.Argument(i))
	more := fmt.Sprintf("fleet command output %s %s", a.Command, name)
	if stream == fleet.StreamStderr {
		more += " --stderr"
	}
	if a.whole != nil {
		a.part = true
		w, indent = e.err, name+": "+stream+" "
	}
	switch {
	case o.Kept == 0:
		fmt.Fprintf(w, "%s... of %s, which were not kept\n", indent, size(o.Total))
	case o.Kept < o.Total && a.whole != nil:
		fmt.Fprintf(w, "%s... truncated: %s in total, first %s stored\n", indent, size(o.Total), size(o.Kept))
	case o.Kept < o.Total:
		fmt.Fprintf(w, "%s... of %s, of which %s are kept: %s\n", indent, size(o.Total), size(o.Kept), more)
	default:
		fmt.Fprintf(w, "%s... of %s: %s\n", indent, size(o.Total), more)
	}
}

// writeFailures lists who did not succeed, and the remarks of those who did.
func (e *env) writeFailures(w io.Writer, a *run.Answers) {
	for n, f := range a.Failures() {
		if n == 0 {
			fmt.Fprintln(w, "\nnot successful:")
		}
		line := escapeCell(nodeset.Fold(f.Hosts)) + "  " + e.paint(e.errTTY, red, escapeCell(f.Outcome))
		if f.Reason != "" {
			line += ": " + escapeCell(f.Reason)
		}
		fmt.Fprintf(w, "  %s\n", line)
		if f.Remedy != "" {
			fmt.Fprintf(w, "    %s\n", escapeCell(f.Remedy))
		}
	}
	remarks := a.Remarks()
	if len(remarks) > 0 {
		fmt.Fprintln(w, "\nsuccessful, with warnings:")
	}
	for _, reason := range slices.Sorted(maps.Keys(remarks)) {
		fmt.Fprintf(w, "  %s  %s\n", escapeCell(nodeset.Fold(remarks[reason])), escapeCell(reason))
	}
}
