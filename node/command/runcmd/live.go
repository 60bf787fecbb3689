package runcmd

import (
	"context"
	"time"

	"fleet/node/command/journal"
	"fleet/node/fleet"
)

// This file lets others read what a command writes while it runs. They ask by
// offset, so that who reads slowly, or comes late, costs nobody but himself.

const (
	// look is how often a reader looks whether there is more: a step writes as if
	// nobody read.
	look = 100 * time.Millisecond
	// tail is how much of a stream holds its newest line.
	tail = 512
)

// Place is how far somebody has read what a command writes: this step, and the
// bytes of its two streams before it.
type Place struct {
	Step           int
	Stdout, Stderr int64
}

// Piece is what came after a place.
type Piece struct {
	Next           Place // where to go on
	Stdout, Stderr []byte
	Started        time.Time // the command; zero while it has not
	Over           bool      // it writes no more: the rest is in its result
}

// writing is what the steps of a running command have written.
type writing struct {
	started time.Time
	steps   []*[2]*capture // stdout and stderr; nil for a step that was skipped
}

// writes enters the streams of a step that begins.
func (r *Runner) writes(k journal.Key, step int, out, errs *capture) {
	r.mu.Lock()
	defer r.mu.Unlock()
	w := r.writing[k]
	if w == nil {
		w = &writing{started: r.cfg.Now()}
		r.writing[k] = w
	}
	w.steps = append(w.steps, make([]*[2]*capture, step-len(w.steps)+1)...)
	w.steps[step] = &[2]*capture{out, errs}
}

// Read waits until a command has written more than what lies before a place, or
// ctx ends, and gives at most limit bytes of it. With newest it gives the end of
// what came instead of the beginning.
func (r *Runner) Read(ctx context.Context, command fleet.CommandID, attempt uint32, from Place, limit int, newest bool) Piece {
	k := journal.Key{Command: command, Attempt: attempt}
	ticker := time.NewTicker(look)
	defer ticker.Stop()
	for waited := false; ; waited = true {
		p := r.piece(k, from, limit, newest)
		// A little is waited for more, so that a line a millisecond is no call a line.
		if n := len(p.Stdout) + len(p.Stderr); p.Over || n >= limit/2 || waited && n > 0 || ctx.Err() != nil {
			return p
		}
		select {
		case <-ctx.Done():
		case <-ticker.C:
		}
	}
}

func (r *Runner) piece(k journal.Key, from Place, limit int, newest bool) Piece {
	p := Piece{Next: from}
	r.mu.Lock()
	w := r.writing[k]
	var steps []*[2]*capture
	if w != nil {
		steps, p.Started = w.steps, w.started
	}
	r.mu.Unlock()
	if w == nil {
		e, known := r.cfg.Journal.Lookup(k)
		p.Over = !known || e.Finished != nil
		return p
	}
	if last := len(steps) - 1; newest && p.Next.Step < last {
		p.Next = Place{Step: last}
	}
	for p.Next.Step < len(steps) && len(p.Stdout)+len(p.Stderr) == 0 {
		at, over := &p.Next, true
		if s := steps[at.Step]; s != nil {
			var ended [2]bool
			p.Stdout, ended[0] = readFrom(s[0], &at.Stdout, limit, newest)
			p.Stderr, ended[1] = readFrom(s[1], &at.Stderr, limit-len(p.Stdout), newest)
			over = ended[0] && ended[1] && len(p.Stdout)+len(p.Stderr) == 0
		}
		if !over || at.Step == len(steps)-1 {
			break
		}
		*at = Place{Step: at.Step + 1}
	}
	return p
}

func readFrom(c *capture, off *int64, limit int, newest bool) ([]byte, bool) {
	kept := c.kept()
	if newest {
		*off = max(*off, kept-tail)
	}
	b := make([]byte, max(0, min(kept-*off, int64(limit))))
	n, ended := c.readAt(b, *off)
	*off += int64(n)
	return b[:n], ended && *off >= c.kept() // not what came since
}
