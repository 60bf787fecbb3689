// Package playback shows a session recording on a terminal. A compromised host controls its
// recordings, so only escape sequences that draw reach the terminal.
package playback

import (
	"context"
	"errors"
	"io"
	"math"
	"strings"
	"time"

	"fleet/node/lib/sleep"
	"fleet/node/protocol/sessioncast"
)

// Player shows a recording in a terminal.
type Player struct {
	Speed    float64       // 2 is twice as fast; 0 plays without delays
	Pause    time.Duration // longest pause between events; 0 means no limit
	Terminal int           // the channel whose terminal is played; 0 is the first terminal
}

// Play plays a recording until it ends or ctx is done. It removes escape sequences that do
// more than draw. For a session without a terminal, it shows the commands' input and output.
func (p Player) Play(ctx context.Context, to io.Writer, r *sessioncast.Recording) error {
	screen := NewScreen(to, p.Terminal)
	defer screen.safe.close()

	var last float64
	for {
		e, err := r.Next()
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}

		if err := p.wait(ctx, e.At-last); err != nil {
			return err
		}
		last = e.At
		if err := screen.Show(e); err != nil {
			return err
		}
	}
}

// A Screen converts recorded events to terminal output, keeping only the escape sequences that
// draw on the screen.
type Screen struct {
	safe     safeScreen
	channel  int
	terminal bool
}

// NewScreen returns a screen for the terminal of a channel; 0 is the first terminal.
func NewScreen(to io.Writer, channel int) *Screen {
	return &Screen{safe: safeScreen{to: to}, channel: channel}
}

// Show writes what an event displays, if anything.
func (s *Screen) Show(e sessioncast.Event) error {
	switch {
	case e.Kind == "shown" && e.Channel == s.channel:
		s.terminal = true
		return s.safe.write(e.Text)
	case s.terminal: // other events would garble the terminal's screen
	case e.Kind == "note":
		return s.safe.annotate("[" + escapeControls(e.Text) + "]\n")
	case e.Kind == "stdin":
		var lines strings.Builder
		for line := range strings.Lines(e.Text) {
			lines.WriteString("[stdin] " + escapeControls(strings.TrimSuffix(line, "\n")) + "\n")
		}
		return s.safe.annotate(lines.String())
	case e.Kind == "stdout" || e.Kind == "stderr":
		return s.safe.write(e.Text)
	}
	return nil
}

// wait waits for the time between two events.
func (p Player) wait(ctx context.Context, seconds float64) error {
	if p.Speed <= 0 || !(seconds > 0) { // also catches NaN
		return ctx.Err()
	}
	d := time.Duration(min(seconds*float64(time.Second), math.MaxInt64/2))
	if p.Pause > 0 {
		d = min(d, p.Pause)
	}
	sleep.For(ctx, time.Duration(float64(d)/p.Speed))
	return ctx.Err()
}
