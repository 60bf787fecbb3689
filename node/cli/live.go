package cli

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

	"fleet/node/fleet"
	"fleet/node/operator/run"
	"fleet/node/spec/nodeset"
)

// answerFlags say how answers are shown.
func answerFlags() []cli.Flag {
	return []cli.Flag{
		&cli.BoolFlag{Name: "live", Aliases: []string{"follow"}, Usage: "show lines when hosts write them, each after the name of its host"},
		&cli.BoolFlag{Name: "diff", Usage: "show how answers differ from those of the largest group"},
		&cli.BoolFlag{Name: "no-fold", Usage: "show each answer when its host is done, not all at the end, each line after the name of the host"},
		&cli.BoolFlag{Name: "quiet", Aliases: []string{"q"}, Usage: "say nothing of hosts where it succeeded, and nothing at all if it did everywhere: for cron"},
		&cli.BoolFlag{Name: "raw", Usage: "do not escape control characters in output; not on a terminal"},
	}
}

func checkAnswerFlags(c *cli.Context) error {
	if err := checkForm(c); err != nil {
		return err
	}
	switch {
	case c.Bool("diff") && c.Bool("no-fold"):
		return usagef("--diff and --no-fold exclude each other: differences are known when all have answered")
	case c.Bool("diff") && c.Bool("live"):
		return usagef("--diff and --live exclude each other: differences are known when all have answered")
	case c.Bool("quiet") && (c.Bool("live") || c.Bool("diff") || c.Bool("detach")):
		return usagef("--quiet shows who failed when all is over: not with --live, --diff or --detach")
	case c.Bool("live") && c.String("output") != formTable:
		return usagef("--live shows lines, --output %s comes when all is over: choose one", c.String("output"))
	}
	return nil
}

// maxLine is how much of a line is waited for until its end. What is longer comes
// in parts: no host may fill the memory of who looks at it.
const maxLine = 1 << 20

// liveOutput writes lines of many hosts as they come, none into another.
type liveOutput struct {
	out   io.Writer
	raw   bool
	begun map[string]*bytes.Buffer
}

// take writes the lines that a piece ends, and keeps the beginning of the next.
func (l *liveOutput) take(p *fleet.OutputPiece) {
	l.write(p.Next.InstanceId, p.Name, fleet.StreamStdout, p.Stdout, false)
	l.write(p.Next.InstanceId, p.Name, fleet.StreamStderr, p.Stderr, false)
}

// end writes what a host left without a line break.
func (l *liveOutput) end(i *fleet.InvocationEvent) {
	l.write(i.InstanceId, i.Name, fleet.StreamStdout, nil, true)
	l.write(i.InstanceId, i.Name, fleet.StreamStderr, nil, true)
}

func (l *liveOutput) write(id fleet.NodeID, name, stream string, b []byte, end bool) {
	key := string(id) + stream
	line := l.begun[key]
	if line == nil {
		if len(b) == 0 {
			return
		}
		line = &bytes.Buffer{}
		l.begun[key] = line
	}
	line.Write(b)
	whole := bytes.LastIndexByte(line.Bytes(), '\n') + 1
	if end || line.Len()-whole > maxLine {
		whole = line.Len()
	}
	text := string(line.Next(whole))
	if line.Len() == 0 {
		delete(l.begun, key)
	}
	if text == "" {
		return
	}
	if !l.raw {
		text = escape(text)
	}
	before := escapeCell(firstOf(name, string(id))) + streamMarks[stream] + " "
	var lines strings.Builder
	for part := range strings.Lines(text) {
		lines.WriteString(before)
		lines.WriteString(part)
	}
	if !strings.HasSuffix(text, "\n") {
		lines.WriteByte('\n')
	}
	_, _ = io.WriteString(l.out, lines.String())
}

// shownHosts is how many hosts have a line of their own below the progress.
const shownHosts = 5

// running are lines about the hosts that have run longest: since when, and what
// they wrote last.
func (a *answers) running(now time.Time) (lines []string) {
	all := slices.SortedFunc(maps.Values(a.Active), func(x, y *run.Activity) int {
		return cmp.Or(x.Started.Compare(y.Started), nodeset.Compare(x.Name, y.Name))
	})
	all = all[:min(len(all), shownHosts)]
	width := 0
	for _, n := range all {
		width = max(width, textWidth(n.Name))
	}
	for _, n := range all {
		since := ""
		if !n.Started.IsZero() {
			since = short(max(0, now.Sub(n.Started)))
		}
		lines = append(lines, fmt.Sprintf("  %s%s  %5s  %s", n.Name, strings.Repeat(" ", width-textWidth(n.Name)), since, n.Line))
	}
	return lines
}
