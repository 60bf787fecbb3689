package runcmd

import (
	"context"
	"slices"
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

// liveOutput holds the output of a running command's steps.
type liveOutput struct {
	started time.Time
	steps   []*streams // nil for a step that was skipped
}

// streams is the output of one step.
type streams struct{ stdout, stderr *capture }

// registerOutput makes the streams of a starting step available to readers.
func (r *Runner) registerOutput(k journal.Key, step int, out, errs *capture) {
	r.mu.Lock()
	defer r.mu.Unlock()

	output := r.writing[k]
	if output == nil {
		output = &liveOutput{started: r.cfg.Now()}
		r.writing[k] = output
	}

	// Skipped steps never register, so the list may have to grow by more than one.
	missing := step + 1 - len(output.steps)
	output.steps = append(output.steps, make([]*streams, missing)...)
	output.steps[step] = &streams{stdout: out, stderr: errs}
}

// Read waits until a command has output after from, or ctx is done, and returns at most limit
// bytes. If newest is set, it skips to the latest output.
func (r *Runner) Read(ctx context.Context, command fleet.CommandID, attempt uint32, from Cursor, limit int, newest bool) Piece {
	k := journal.Key{Command: command, Attempt: attempt}
	ticker := time.NewTicker(readPoll)
	defer ticker.Stop()

	for waited := false; ; waited = true {
		p := r.readNow(k, from, limit, newest)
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

// readNow is like Read, but does not wait.
func (r *Runner) readNow(k journal.Key, from Cursor, limit int, newest bool) Piece {
	output, running := r.liveOutputOf(k)
	if !running {
		// Output can still come only if the command is waiting to start.
		e, known := r.cfg.Journal.Lookup(k)
		return Piece{Next: from, Over: !known || e.Finished != nil}
	}

	p := Piece{Next: from, Started: output.started}
	lastStep := len(output.steps) - 1
	if newest && p.Next.Step < lastStep {
		p.Next = Cursor{Step: lastStep}
	}

	// Advance past the steps that were skipped or have been read to their end.
	for p.Next.Step <= lastStep {
		exhausted := p.fillFrom(output.steps[p.Next.Step], limit, newest)
		if !exhausted || p.Next.Step == lastStep {
			break
		}
		p.Next = Cursor{Step: p.Next.Step + 1}
	}
	return p
}

// liveOutputOf returns the steps that a command has started so far, or false if it is not running any.
func (r *Runner) liveOutputOf(k journal.Key) (liveOutput, bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if output := r.writing[k]; output != nil {
		return liveOutput{started: output.started, steps: slices.Clone(output.steps)}, true
	}
	return liveOutput{}, false
}

// fillFrom reads a step's output at p.Next into p, and advances p.Next. Stderr gets the part of limit
// that stdout leaves. exhausted reports that there was nothing to read, and never will be.
func (p *Piece) fillFrom(step *streams, limit int, newest bool) (exhausted bool) {
	if step == nil {
		return true
	}

	var stdoutEnded, stderrEnded bool
	p.Stdout, stdoutEnded = readFrom(step.stdout, &p.Next.Stdout, limit, newest)
	p.Stderr, stderrEnded = readFrom(step.stderr, &p.Next.Stderr, limit-len(p.Stdout), newest)
	empty := len(p.Stdout)+len(p.Stderr) == 0
	return empty && stdoutEnded && stderrEnded
}

// readFrom reads up to limit bytes at *off and advances it. It reports whether the stream has ended there.
func readFrom(c *capture, off *int64, limit int, newest bool) ([]byte, bool) {
	kept := c.readableBytes()
	if newest {
		*off = max(*off, kept-tail)
	}

	size := min(kept-*off, int64(limit))
	b := make([]byte, max(0, size)) // the reader's offset may be past the end
	n, ended := c.readAt(b, *off)
	*off += int64(n)
	return b[:n], ended && *off >= c.readableBytes() // more output may have arrived during the read
}
