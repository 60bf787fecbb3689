package session

import (
	"errors"
	"io"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"fleet/node/protocol/sshframes"
)

// Limits on how long fleet exec waits for background processes that keep the output open after
// the command has exited. Other SSH clients without a terminal wait for EOF, as with sshd.
var execSilence, execDrain = 10 * time.Second, time.Minute // idle timeout and total timeout

// maxBuffered is the most that a pipe or a terminal holds.
const maxBuffered = 1 << 20

// outputs copies what a command writes to the client.
//
// Copying normally ends at EOF. But a background process can inherit the output and keep it open
// after the command has exited. For that case, limit sets a read deadline, after which only the
// data that is already buffered is copied.
type outputs struct {
	files   []*os.File // stdout first
	copying sync.WaitGroup

	reads, writes atomic.Int64 // unequal while a write to the client is blocked
	timedOut      atomic.Bool  // limit has interrupted the reads
	cut           atomic.Bool  // the copying of a file was stopped before EOF
}

// copy starts copying a file in the background.
func (o *outputs) copy(to io.Writer, from *os.File) {
	o.files = append(o.files, from)
	o.copying.Go(func() {
		if cutOff := o.copyUntilEnd(to, from); cutOff {
			o.cut.Store(true)
		}
	})
}

// copyUntilEnd copies until EOF, an error, or the deadline that limit sets. It reports whether the
// deadline cut the output off.
func (o *outputs) copyUntilEnd(to io.Writer, from *os.File) (cutOff bool) {
	buf := make([]byte, 64<<10)

	// A background process may keep refilling the pipe, so the bytes after the deadline are limited.
	lateBytes := 0
	for lateBytes <= maxBuffered {
		n, err := from.Read(buf)
		if errors.Is(err, os.ErrDeadlineExceeded) {
			n, err = readBuffered(from, buf)
			if n == 0 && err == nil {
				return true // the file is empty, but still open
			}
			lateBytes += n
		}
		if err != nil {
			// On Windows, limit ends the read with an error, and what is buffered cannot be read.
			interrupted := errors.Is(err, os.ErrClosed) || errors.Is(err, errors.ErrUnsupported)
			return interrupted && o.timedOut.Load()
		}

		o.reads.Add(1)
		_, err = to.Write(buf[:n])
		o.writes.Add(1)
		if err != nil {
			return false
		}

		// A full buffer suggests bulk output, which is faster in larger pieces.
		if n == len(buf) && n < sshframes.MaxFrame {
			buf = make([]byte, sshframes.MaxFrame)
			enlargePipe(from)
		}
	}
	return true
}

// wait waits for the end of the output, and reports whether limit cut it off.
func (o *outputs) wait() bool {
	o.copying.Wait()
	return o.cut.Load()
}

// limit stops the copying after an idle timeout (silence) or a total timeout, unless done is
// closed first. Time spent blocked on the client does not count.
func (o *outputs) limit(done <-chan struct{}, silence, total time.Duration) {
	const step = 50 * time.Millisecond
	tick := time.NewTicker(step)
	defer tick.Stop()

	var idle, elapsed time.Duration
	lastWrites := o.writes.Load()
	for idle < silence && elapsed < total {
		select {
		case <-done:
			return
		case <-tick.C:
		}

		writes := o.writes.Load()
		switch {
		case writes != lastWrites: // there was output
			lastWrites = writes
			idle = 0
			elapsed += step
		case o.reads.Load() != writes:
			// A write is blocked on the client, so neither timeout advances.
		default:
			idle += step
			elapsed += step
		}
	}

	// A deadline in the past interrupts the reads. A file that supports no deadlines is closed instead.
	o.timedOut.Store(true)
	for _, f := range o.files {
		if f.SetReadDeadline(time.Unix(1, 0)) != nil {
			closeFiles(f)
		}
	}
}
