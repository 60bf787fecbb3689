package remoterun

import (
	"cmp"
	"fmt"
	"io"
	"strings"
	"time"

	"fleet/node/cli/cmdenv"
	"fleet/node/cli/display"
	"fleet/node/operator/run"
	"fleet/node/spec/nodeset"
)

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
		width = env.Width - 1 // some terminals wrap a line that fills the last column
	}
	return &Progress{W: env.Err, width: width, Began: began}
}

func (p *Progress) enabled() bool { return p.W != nil }

// Show redraws the display, unless it is disabled or was just drawn.
func (p *Progress) Show(a *Answers, now time.Time) {
	drawnRecently := p.rows > 0 && now.Sub(p.last) < minRedrawInterval
	if !p.enabled() || drawnRecently {
		return
	}

	lines := append([]string{progressText(a, now.Sub(p.Began), now)}, a.runningHostLines(now)...)
	for i, line := range lines {
		lines[i] = display.CutWidth(display.EscapeCell(line), cmp.Or(p.width, progressWidth))
	}
	_, _ = io.WriteString(p.W, p.eraseSequence()+strings.Join(lines, "\n")) // progress is optional; a failed write must not end the command
	p.last = now
	p.rows = len(lines)
}

// eraseSequence returns the escape sequences that erase the display.
func (p *Progress) eraseSequence() string {
	const eraseLine, cursorUp = "\x1b[K", "\x1b[A"
	return "\r" + eraseLine + strings.Repeat(cursorUp+eraseLine, max(0, p.rows-1))
}

// explainAfter is how long a wait lasts before its cause is shown.
const explainAfter = 3 * time.Second

// minDoneForEstimate is how many hosts must finish before the time left is estimated.
const minDoneForEstimate = 5

// progressText returns the counts and the elapsed time and, once a few hosts have finished,
// the rate and the estimated time left. For example:
//
//	8 of 10 done, 1 failed, 2 running, 40s (0.2/s, about 10s left), waiting for web[09-10]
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
	active := a.Counts.InProgressCount + a.Counts.CancellingCount + a.Counts.StagedCount + a.Counts.ReleasedCount
	pending := all - done - active
	untilDeadline := run.ReachBy(a.Counts).Sub(now)
	if pending > 0 && elapsed >= explainAfter && untilDeadline > 0 {
		text += fmt.Sprintf(", %d not reached, giving up in %s", pending, display.Short(untilDeadline))
	}

	// Name the remaining hosts, unless the lines below this one show their output. A host can be
	// counted as done before its result arrives, so the list must also agree with the counts.
	busy := a.Busy()
	showsHostOutput := len(a.Active) > 0
	agreesWithCounts := len(busy) <= all-done
	if len(busy) > 0 && agreesWithCounts && !showsHostOutput {
		text += ", waiting for " + nodeset.Fold(busy)
	}
	return text
}

// Clear erases the display, so that other output can take its place.
func (p *Progress) Clear() {
	if p.rows > 0 {
		_, _ = io.WriteString(p.W, p.eraseSequence()) // at worst, the progress lines stay on the screen
		p.rows = 0
	}
}
