package runcmd

import (
	"context"
	"time"

	"fleet/node/command/journal"
	"fleet/node/fleet"
)

// This file serves the output of running commands. Readers request it by offset, so a slow or
// late reader affects no one else.

const (
	// readPoll is how often a reader polls for more output. Writers never notify or wait for readers.
	readPoll = 100 * time.Millisecond
	// tail is how many trailing bytes are read to find a stream's latest line.
	tail = 512
)

// Cursor is a position in a command's output: a step and byte offsets into its two streams.
type Cursor struct {
	Step           int
	Stdout, Stderr int64
}

// Piece is the output that follows a Cursor.
type Piece struct {
	Next           Cursor // where to continue reading
	Stdout, Stderr []byte
	Started        time.Time // when the command started; zero if it has not
	Over           bool      // no more live output; the rest is in the result
}

// writing holds the output of a running command's steps.
type writing struct {
	started time.Time
	steps   []*streams // nil for a step that was skipped
}

// streams is the output of one step.
type streams struct{ stdout, stderr *capture }

// registerOutput makes the streams of a starting step available to readers.
func (r *Runner) registerOutput(k journal.Key, step int, out, errs *capture) {
	r.mu.Lock()
	defer r.mu.Unlock()

	w := r.writing[k]
	if w == nil {
		w = &writing{started: r.cfg.Now()}
		r.writing[k] = w
	}

	w.steps = append(w.steps, make([]*streams, step-len(w.steps)+1)...)
	w.steps[step] = &streams{stdout: out, stderr: errs}
}

// Read waits until a command has output after from, or ctx is done, and returns at most limit
// bytes. If newest is set, it skips to the latest output.
func (r *Runner) Read(ctx context.Context, command fleet.CommandID, attempt uint32, from Cursor, limit int, newest bool) Piece {
	k := journal.Key{Command: command, Attempt: attempt}
	ticker := time.NewTicker(readPoll)
	defer ticker.Stop()

	for waited := false; ; waited = true {
		p := r.piece(k, from, limit, newest)
		if p.Over || ctx.Err() != nil {
			return p
		}

		// Wait briefly for more, so that fast output does not cost one call per line.
		n := len(p.Stdout) + len(p.Stderr)
		waitedEnough := waited && n > 0
		if waitedEnough || n >= limit/2 {
			return p
		}

		select {
		case <-ctx.Done():
		case <-ticker.C:
		}
	}
}

// piece is like Read, but does not wait.
func (r *Runner) piece(k journal.Key, from Cursor, limit int, newest bool) Piece {
	p := Piece{Next: from}
	r.mu.Lock()
	w := r.writing[k]
	var steps []*streams
	if w != nil {
		steps = w.steps
		p.Started = w.started
	}
	r.mu.Unlock()

	if w == nil {
		e, known := r.cfg.Journal.Lookup(k)
		p.Over = !known || e.Finished != nil
		return p
	}

	if last := len(steps) - 1; newest && p.Next.Step < last {
		p.Next = Cursor{Step: last}
	}

	// Advance past the steps that were skipped or have been read to their end.
	for p.Next.Step < len(steps) {
		if step := steps[p.Next.Step]; step != nil {
			var outEnded, errEnded bool
			p.Stdout, outEnded = readFrom(step.stdout, &p.Next.Stdout, limit, newest)
			p.Stderr, errEnded = readFrom(step.stderr, &p.Next.Stderr, limit-len(p.Stdout), newest)
			if len(p.Stdout)+len(p.Stderr) > 0 || !outEnded || !errEnded {
				break
			}
		}
		if p.Next.Step == len(steps)-1 {
			break
		}
		p.Next = Cursor{Step: p.Next.Step + 1}
	}
	return p
}

// readFrom reads up to limit bytes at *off and advances it. It reports whether the stream has ended there.
func readFrom(c *capture, off *int64, limit int, newest bool) ([]byte, bool) {
	kept := c.kept()
	if newest {
		*off = max(*off, kept-tail)
	}

	b := make([]byte, max(0, min(kept-*off, int64(limit))))
	n, ended := c.readAt(b, *off)
	*off += int64(n)
	return b[:n], ended && *off >= c.kept() // more output may have arrived during the read
}
