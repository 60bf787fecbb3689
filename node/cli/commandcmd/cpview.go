package commandcmd

import (
	"context"
	"fmt"
	"io"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/urfave/cli/v2"

	"fleet/node/cli/cmdenv"
	"fleet/node/cli/display"
	"fleet/node/lib/sleep"
	"fleet/node/operator/copying"
	"fleet/node/spec/nodeset"
)

const (
	progressInterval = 250 * time.Millisecond

	maxRateIntervals = 12 // the transfer rate is averaged over this many intervals
	minRateIntervals = 4  // and is not shown until this many have passed
)

// A copyMeter estimates the rate of a copy from one sample per progressInterval.
type copyMeter struct {
	samples []int64 // the latest byte counts, oldest first
}

func (m *copyMeter) add(bytes int64) {
	if len(m.samples) > maxRateIntervals {
		m.samples = m.samples[1:]
	}
	m.samples = append(m.samples, bytes)
}

// bytesPerSecond returns the recent rate, or 0 if there are too few samples.
func (m *copyMeter) bytesPerSecond() float64 {
	intervals := len(m.samples) - 1
	if intervals < minRateIntervals {
		return 0
	}
	copied := m.samples[len(m.samples)-1] - m.samples[0]
	return float64(copied) / progressInterval.Seconds() / float64(intervals)
}

// nextLine takes a sample of a copy's progress, and returns the line to display.
func (m *copyMeter) nextLine(job *copying.Copy) string {
	p := job.Progress()
	line := fmt.Sprintf("%d/%d hosts", p.Finished, p.Hosts)
	if p.Reading {
		line = "reading"
	}
	if p.Total <= 0 {
		return line
	}
	line += fmt.Sprintf("  %d%% of %s", p.Present*100/p.Total, display.Size(uint64(p.Total)))

	m.add(p.Present)
	if rate := m.bytesPerSecond(); rate > 0 {
		left := time.Duration(float64(p.Total-p.Present)/rate) * time.Second
		line += fmt.Sprintf("  %s/s  %s left", display.Size(uint64(rate)), left)
	}
	return line
}

// showCopyProgress keeps one line on the terminal current, until stop is called.
func showCopyProgress(env *cmdenv.Env, c *cli.Context, job *copying.Copy) (stop func()) {
	const clearLine = "\r\x1b[K"
	if !env.ErrTTY || cmdenv.Opt.Quiet.Get(c) {
		return func() {}
	}

	ctx, cancel := context.WithCancel(c.Context)
	var showing sync.WaitGroup
	showing.Go(func() {
		defer fmt.Fprint(env.Err, clearLine)

		var meter copyMeter
		for sleep.For(ctx, progressInterval) {
			fmt.Fprint(env.Err, clearLine+meter.nextLine(job))
		}
	})

	return func() {
		cancel()
		showing.Wait()
	}
}

// printCopy prints the hosts grouped by outcome, and returns the exit code.
func printCopy(env *cmdenv.Env, c *cli.Context, job *copying.Copy, r *copying.Result, took time.Duration) error {
	var succeeded []string
	anyFailed := false
	for _, h := range r.Hosts {
		if h.Status != copying.Failed {
			succeeded = append(succeeded, h.Name)
			continue
		}
		anyFailed = true
		if cmdenv.Opt.Output.Get(c) == cmdenv.FormName { // stdout then lists only the other hosts
			fmt.Fprintf(env.Err, "%s: %s\n", display.EscapeCell(h.Name), copyOutcome(h))
		}
	}

	quiet := cmdenv.Opt.Quiet.Get(c)
	env.Notes(r.Notes)
	warnOfPeers(env, r.Hosts, quiet)

	err := env.Print(c, cmdenv.Result{Value: r, Names: succeeded, Table: func(w io.Writer) {
		writeCopyOutcomes(w, job, r.Hosts, quiet)
		if !quiet {
			showSavedPaths(env, job.Destination, r.Hosts)
			showCopyTotals(env, job, r, took)
		}
	}})
	if err != nil {
		return err
	}
	if anyFailed {
		return cmdenv.ExitError(cmdenv.ExitSome)
	}
	return nil
}

// copyOutcome returns a host's status and its reason, escaped for a terminal.
func copyOutcome(h *copying.Host) string {
	if h.Reason == "" {
		return display.EscapeCell(h.Status)
	}
	return display.EscapeCell(h.Status + ": " + h.Reason)
}

// warnOfPeers reports the hosts that could not reach a peer, and the peers that sent altered data.
func warnOfPeers(env *cmdenv.Env, hosts []*copying.Host, quiet bool) {
	var isolated []string
	rejected := map[string][]string{} // host names by the peer whose data they rejected
	for _, h := range hosts {
		if len(h.Unreachable) > 0 {
			isolated = append(isolated, h.Name)
		}
		for _, peer := range h.Corrupt {
			rejected[peer] = append(rejected[peer], h.Name)
		}
	}

	if len(isolated) > 0 && !quiet {
		env.Notes([]string{nodeset.Fold(isolated) + " could not connect to a peer, which slows a copy; -o json names the peers"})
	}
	for _, peer := range slices.Sorted(maps.Keys(rejected)) {
		fmt.Fprintf(env.Err, "%s %s had altered data, which %s rejected; check that host\n",
			env.Paint(env.ErrTTY, cmdenv.Red, "warning:"), display.EscapeCell(peer), display.EscapeCell(nodeset.Fold(rejected[peer])))
	}
}

// writeCopyOutcomes writes each outcome once, with its hosts. If quiet is set, it writes only those
// that have a reason.
func writeCopyOutcomes(w io.Writer, job *copying.Copy, hosts []*copying.Host, quiet bool) {
	outcomes := map[string][]string{} // host names by printed outcome
	for _, h := range hosts {
		if h.Reason != "" || !quiet {
			outcome := copyOutcome(h) + listChanges(h, job.DryRun)
			outcomes[outcome] = append(outcomes[outcome], h.Name)
		}
	}

	for _, outcome := range slices.Sorted(maps.Keys(outcomes)) {
		fmt.Fprintf(w, "%s: %s\n", display.EscapeCell(nodeset.Fold(outcomes[outcome])), outcome)
	}
}

// showCopyTotals prints the number of hosts with each status, and the amount of data transferred.
func showCopyTotals(env *cmdenv.Env, job *copying.Copy, r *copying.Result, took time.Duration) {
	statuses := map[string]int{}
	var received int64
	for _, h := range r.Hosts {
		statuses[h.Status]++
		received += h.Received
	}

	if job.DryRun {
		fmt.Fprintf(env.Err, "hosts: %d would change, %d unchanged, %d failed (dry run)\n",
			statuses[copying.WouldChange], statuses[copying.Unchanged], statuses[copying.Failed])
		return
	}

	traffic := "sent " + display.Size(uint64(r.Sent))
	if job.Collect {
		traffic = "received " + display.Size(uint64(received))
	}
	fmt.Fprintf(env.Err, "hosts: %d copied, %d unchanged, %d failed; %s, %s; %s in %s\n",
		statuses[copying.Copied], statuses[copying.Unchanged], statuses[copying.Failed],
		display.Count(r.Files, "file"), display.Size(uint64(r.Size)), traffic, display.Short(took))
}

// showSavedPaths reports where collected files are. Unlike scp, fleet always creates a folder for each host.
func showSavedPaths(env *cmdenv.Env, destination string, hosts []*copying.Host) {
	var paths []string
	for _, h := range hosts {
		if h.Path != "" {
			paths = append(paths, h.Path)
		}
	}

	switch {
	case len(paths) == 1:
		env.Say("saved to " + paths[0])
	case len(paths) > 1:
		env.Say(fmt.Sprintf("saved to %s, such as %s", filepath.Join(destination, "HOST"), slices.Min(paths)))
	}
}

// listChanges returns the indented lines that follow a host's status.
func listChanges(h *copying.Host, dryRun bool) string {
	var b strings.Builder
	for _, change := range h.Changes {
		b.WriteString("\n  " + display.EscapeCell(change))
	}

	// h.Changes can be truncated. A dry run lists all kinds of changes there, and a copy only deletions.
	total := h.Deleted
	if dryRun {
		total = h.Changed
	}
	if more := total - len(h.Changes); more > 0 {
		fmt.Fprintf(&b, "\n  and %d more (%s in total); see: fleet command output last HOST", more, display.Count(h.Deleted, "deletion"))
	}
	return b.String()
}
