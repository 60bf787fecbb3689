package remoterun

import (
	"bytes"
	"cmp"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"fleet/node/cli/cmdenv"
	"fleet/node/cli/display"
	"fleet/node/fleet"
	"fleet/node/operator/run"
	"fleet/node/spec/nodeset"
)

// AnswerFlags returns the flags that control how results are displayed.
func AnswerFlags() []cli.Flag {
	return []cli.Flag{
		Opt.Live.Define("stream output as it is written, each line prefixed with the host name", "follow"),
		Opt.Diff.Define("show how results differ from the most common one"),
		Opt.NoFold.Define("show each result when its host finishes, each line prefixed with the host name"),
		cmdenv.Opt.Quiet.Define("print nothing for hosts that succeed, and nothing at all if all do (for cron)", "q"),
		Opt.Raw.Define("do not escape output, for example to pipe binary data; ignored on a terminal"),
	}
}

// CheckAnswerFlags rejects combinations of AnswerFlags that contradict each other.
func CheckAnswerFlags(c *cli.Context) error {
	if err := cmdenv.CheckForm(c); err != nil {
		return err
	}
	switch {
	case Opt.Diff.Get(c) && Opt.NoFold.Get(c):
		return cmdenv.Usagef("--diff cannot be used with --no-fold: it needs the results of all hosts")
	case Opt.Diff.Get(c) && Opt.Live.Get(c):
		return cmdenv.Usagef("--diff cannot be used with --live: it needs the results of all hosts")
	case cmdenv.Opt.Quiet.Get(c) && (Opt.Live.Get(c) || Opt.Diff.Get(c) || Opt.Detach.Get(c)):
		return cmdenv.Usagef("--quiet cannot be used with --live, --diff or --detach")
	case Opt.Live.Get(c) && cmdenv.Opt.Output.Get(c) != cmdenv.FormTable:
		return cmdenv.Usagef("--live cannot be used with --output %s", cmdenv.Opt.Output.Get(c))
	}
	return nil
}

// maxLine is the buffer limit for an unterminated line. Longer lines are split, so that a host
// cannot exhaust the client's memory.
const maxLine = 1 << 20

// liveOutput streams the output of many hosts without interleaving within a line.
type liveOutput struct {
	out     io.Writer
	raw     bool
	altered *Alterations

	// indented selects the layout of a folded result, for one host whose heading has been printed.
	indented bool
	inStderr bool // in that layout, the last line was from stderr

	partial  map[hostStream]*bytes.Buffer // output that is not printed yet, because its line has not ended
	sniffers map[hostStream]sniffer       // statistics of the printed output, which show whether it is binary
}

// A hostStream is the stdout or the stderr of one host.
type hostStream struct {
	host   fleet.NodeID
	stream string
}

func newLiveOutput(out io.Writer, raw bool, altered *Alterations) *liveOutput {
	return &liveOutput{
		out:      out,
		raw:      raw,
		altered:  altered,
		partial:  map[hostStream]*bytes.Buffer{},
		sniffers: map[hostStream]sniffer{},
	}
}

// add writes the lines that p completes, and buffers the rest.
func (l *liveOutput) add(p *fleet.OutputPiece) {
	l.write(hostStream{p.Next.InstanceId, fleet.StreamStdout}, p.Name, p.Stdout)
	l.write(hostStream{p.Next.InstanceId, fleet.StreamStderr}, p.Name, p.Stderr)
}

// end flushes a finished host's unterminated lines.
func (l *liveOutput) end(i *fleet.InvocationEvent) {
	for _, stream := range []string{fleet.StreamStdout, fleet.StreamStderr} {
		key := hostStream{i.InstanceId, stream}
		if rest := l.partial[key]; rest != nil {
			delete(l.partial, key)
			l.printLines(key, i.Name, rest.String())
		}
	}

	// Line prefixes corrupt binary output, which the user is told afterward. Decide only now
	// whether it is binary, so that the result does not depend on how the stream was split.
	if seen := l.sniffers[hostStream{i.InstanceId, fleet.StreamStdout}]; seen.binary() {
		l.altered.host = cmp.Or(l.altered.host, nameOf(*i))
	}
}

// write appends output to a stream's buffer, and prints the lines that are now complete.
func (l *liveOutput) write(key hostStream, hostName string, output []byte) {
	if len(output) == 0 {
		return
	}

	buffer := l.partial[key]
	if buffer == nil {
		buffer = &bytes.Buffer{}
		l.partial[key] = buffer
	}
	buffer.Write(output)

	printable := bytes.LastIndexByte(buffer.Bytes(), '\n') + 1
	if unterminated := buffer.Len() - printable; unterminated > maxLine {
		printable = buffer.Len()
	}
	l.printLines(key, hostName, string(buffer.Next(printable)))

	if buffer.Len() == 0 {
		delete(l.partial, key)
	}
}

// printLines prints each line of text, indented or after a prefix: "web1: " for stdout, or "web1! " for stderr.
func (l *liveOutput) printLines(key hostStream, hostName, text string) {
	if text == "" {
		return
	}

	seen := l.sniffers[key]
	seen.add(text)
	l.sniffers[key] = seen

	text = escapeUnless(l.raw, text)
	if l.indented {
		l.printIndented(key.stream, text)
		return
	}
	prefix := display.EscapeCell(cmdenv.FirstOf(hostName, string(key.host))) + StreamMarks[key.stream] + " "
	fmt.Fprint(l.out, prefixLines(prefix, text))
}

// printIndented prints lines as writeFold does, with a heading before each run of stderr.
func (l *liveOutput) printIndented(stream, text string) {
	wasInStderr := l.inStderr
	l.inStderr = stream == fleet.StreamStderr

	if !l.inStderr {
		fmt.Fprint(l.out, prefixLines("  ", text))
		return
	}
	if !wasInStderr {
		fmt.Fprintln(l.out, "  stderr:")
	}
	fmt.Fprint(l.out, prefixLines("    ", text))
}

// shownHosts is how many hosts have a line of their own below the progress.
const shownHosts = 5

// runningHostLines returns a progress line for each of the longest-running hosts, with its
// elapsed time and latest output.
func (a *Answers) runningHostLines(now time.Time) (lines []string) {
	all := slices.SortedFunc(maps.Values(a.Active), func(x, y *run.Activity) int {
		return cmp.Or(x.Started.Compare(y.Started), nodeset.Compare(x.Name, y.Name))
	})
	all = all[:min(len(all), shownHosts)]

	width := 0
	for _, n := range all {
		width = max(width, display.TextWidth(n.Name))
	}

	for _, n := range all {
		since := ""
		if !n.Started.IsZero() {
			since = display.Short(max(0, now.Sub(n.Started)))
		}
		padding := strings.Repeat(" ", width-display.TextWidth(n.Name))
		lines = append(lines, fmt.Sprintf("  %s%s  %5s  %s", n.Name, padding, since, n.Line))
	}
	return lines
}

// StreamMarks maps each stream to the separator between a host's name and a line of its output.
var StreamMarks = map[string]string{fleet.StreamStdout: ":", fleet.StreamStderr: "!"}
