package cli

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/fleet"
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
	out, err io.Writer
	raw      bool
	plain    bool // of one host: its lines as they are
	begun    map[string]*bytes.Buffer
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
	w, mark := l.out, ": "
	if stream == fleet.StreamStderr {
		mark = "! "
	}
	if l.plain {
		if stream == fleet.StreamStderr {
			w = l.err
		}
		_, _ = io.WriteString(w, text) // l.out keeps the error
		return
	}
	before := escapeCell(firstOf(name, string(id))) + mark
	var lines strings.Builder
	for part := range strings.Lines(text) {
		lines.WriteString(before)
		lines.WriteString(part)
	}
	if !strings.HasSuffix(text, "\n") {
		lines.WriteByte('\n')
	}
	_, _ = io.WriteString(w, lines.String())
}

// newestOutput is what a host that runs wrote last.
type newestOutput struct {
	name    string
	started time.Time
	line    string
}

// hear takes the end of what a host has written.
func (a *answers) hear(p *fleet.OutputPiece) {
	if _, done := a.final[p.Next.InstanceId]; done || p.Older {
		return
	}
	n := a.newest[p.Next.InstanceId]
	if n == nil {
		n = &newestOutput{name: firstOf(p.Name, string(p.Next.InstanceId))}
		a.newest[p.Next.InstanceId] = n
	}
	if p.Started != 0 {
		n.started = time.Unix(0, p.Started.Nanos())
	}
	for _, b := range [][]byte{p.Stdout, p.Stderr} {
		// A carriage return begins a line anew, as bars of progress do.
		lines := strings.FieldsFunc(string(b), func(r rune) bool { return r == '\n' || r == '\r' })
		for _, line := range slices.Backward(lines) {
			if line = strings.TrimSpace(line); line != "" {
				n.line = line
				break
			}
		}
	}
}

// shownHosts is how many hosts have a line of their own below the progress.
const shownHosts = 5

// running are lines about the hosts that have run longest: since when, and what
// they wrote last.
func (a *answers) running(now time.Time) (lines []string) {
	all := slices.SortedFunc(maps.Values(a.newest), func(x, y *newestOutput) int {
		return cmp.Or(x.started.Compare(y.started), nodeset.Compare(x.name, y.name))
	})
	all = all[:min(len(all), shownHosts)]
	width := 0
	for _, n := range all {
		width = max(width, textWidth(n.name))
	}
	for _, n := range all {
		since := ""
		if !n.started.IsZero() {
			since = short(max(0, now.Sub(n.started)))
		}
		lines = append(lines, fmt.Sprintf("  %s%s  %5s  %s", n.name, strings.Repeat(" ", width-textWidth(n.name)), since, n.line))
	}
	return lines
}

// watch follows a command. A voter of a release without live output refuses to be
// asked for it.
func (e *env) watch(ctx context.Context, api *client.Client, req fleet.WatchCommandRequest, live bool, f func(fleet.WatchEvent) error) error {
	err := api.Watch(ctx, req, f)
	var told *fleet.Error
	if req.Live == nil || !errors.As(err, &told) || told.Code != "ValidationException" {
		return err
	}
	if live {
		fmt.Fprintln(e.err, "no live output: the voter that answers runs an older fleet; answers come when hosts are done")
	}
	req.Live, req.Output = nil, true
	return api.Watch(ctx, req, f)
}
