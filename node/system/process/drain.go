package process

// This file copies a child's stdout and stderr, each with a goroutine called a pump.
//
// A pipe reaches its end only when every process that inherited it has closed it, and a daemon that
// the child started may never do so. After the child exits, its output is therefore read ("drained")
// only for a limited time, and then the pumps are interrupted. What the daemon writes later is
// discarded, so that it does not die of SIGPIPE.

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"sync"
	"time"
)

const (
	// pumpSize is the buffer of each output, the capacity of a pipe.
	pumpSize = 64 << 10

	// firstPumpSize is the buffer until one read fills it. Most commands print little.
	firstPumpSize = 1 << 10

	// lastOutput is how long late output is still read after a cancel or the timeout.
	lastOutput = 200 * time.Millisecond

	// finalReadTimeout bounds the last reads from a pipe that descendants hold open.
	finalReadTimeout = 10 * time.Millisecond
)

// pump copies one output of the child to its writer.
type pump struct {
	r    *os.File
	w    io.Writer
	done chan struct{} // closed by run
	err  error         // first error from w; read it after done
	once sync.Once
}

// run copies the output until the pipe is closed or interrupt is called.
func (p *pump) run(wrote chan<- struct{}) {
	defer close(p.done)

	buf := make([]byte, firstPumpSize)
	for {
		n, err := p.copyOnce(buf, wrote)
		if errors.Is(err, os.ErrDeadlineExceeded) { // interrupt was called
			p.copyBuffered(wrote)
			return
		}
		if err != nil {
			return
		}
		if n == len(buf) && len(buf) < pumpSize {
			buf = make([]byte, pumpSize)
		}
	}
}

// copyBuffered copies the data that is still in the pipe, even if a slow writer used up the drain
// period. It stops after the capacity of one pipe, because a descendant may never stop writing.
func (p *pump) copyBuffered(wrote chan<- struct{}) {
	buf := make([]byte, pumpSize)
	for len(buf) > 0 {
		_ = p.r.SetReadDeadline(time.Now().Add(finalReadTimeout)) // deadlines already worked on this pipe
		n, err := p.copyOnce(buf, wrote)
		if err != nil {
			return
		}
		buf = buf[n:]
	}
}

// copyOnce reads into buf, passes the data to the writer and signals wrote. It returns the result
// of the read. A write error is only recorded, so that the pipe is still drained.
func (p *pump) copyOnce(buf []byte, wrote chan<- struct{}) (int, error) {
	n, err := p.r.Read(buf)
	if n == 0 {
		return 0, err
	}

	if p.w != nil && p.err == nil {
		_, p.err = p.w.Write(buf[:n])
	}
	select {
	case wrote <- struct{}{}:
	default: // a signal is already pending
	}
	return n, err
}

// interrupt makes run return after reading the buffered data, even though the pipe is still open.
func (p *pump) interrupt() {
	longAgo := time.Unix(1, 0) // an expired deadline wakes a blocked Read
	if err := p.r.SetReadDeadline(longAgo); err != nil {
		p.close()
	}
}

func (p *pump) close() {
	p.once.Do(func() { _ = p.r.Close() })
}

func (p *Process) closePipes() {
	for _, pump := range p.pumps {
		pump.close()
	}
}

// pipe creates an output pipe and its pump, and returns the child's end.
func (p *Process) pipe(w io.Writer) (*os.File, error) {
	r, f, err := outputPipe()
	if err != nil {
		return nil, fmt.Errorf("pipe for the output of %s: %w", p.spec.Args[0], err)
	}
	p.pumps = append(p.pumps, &pump{r: r, w: w, done: make(chan struct{})})
	return f, nil
}

// drain waits for the pumps, and interrupts any whose pipe descendants still hold open.
func (p *Process) drain(ctx context.Context, deadline <-chan time.Time) {
	p.awaitOutput(ctx, deadline)
	for _, pump := range p.pumps {
		if !isClosed(pump.done) {
			p.exit.Held = true
			pump.interrupt()
			<-pump.done
			DiscardRest(pump.r)
		}
		p.exit.Output = cmp.Or(p.exit.Output, pump.err)
	}
	p.closePipes()
}

// awaitOutput waits, after the child's exit, for its descendants to close both outputs. A daemon may
// never do that, so it gives up:
//
//   - when nothing has been written for Spec.Drain
//   - after Spec.DrainLimit in total
//   - lastOutput after a cancellation or the child's deadline, if one occurs during the wait
func (p *Process) awaitOutput(ctx context.Context, deadline <-chan time.Time) {
	idle := p.spec.Drain
	limit := max(idle, p.spec.DrainLimit)
	canceled := ctx.Done()
	extendable := limit > idle
	if !extendable || p.exit.TimedOut || p.exit.Cancelled {
		// Wait for one drain period, which is neither extended nor cut short.
		limit = idle
		canceled = nil
		deadline = nil
	}

	end := time.After(limit)
	for open := p.pumps; len(open) > 0; {
		select {
		case <-open[0].done:
			open = open[1:]
		case <-p.wrote: // restarts the idle timer
		case <-canceled:
			canceled = nil // it stays closed, and would keep postponing the end
			end = time.After(lastOutput)
		case <-deadline:
			end = time.After(lastOutput)
		case <-time.After(idle):
			return
		case <-end:
			return
		}
	}
}
