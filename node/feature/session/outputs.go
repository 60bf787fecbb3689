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
type outputs struct {
	files   []*os.File // stdout first
	copying sync.WaitGroup

	reads, writes atomic.Int64 // unequal while a write to the client is blocked
	cut           atomic.Bool
}

func (o *outputs) copy(to io.Writer, from *os.File) {
	o.files = append(o.files, from)
	o.copying.Go(func() {
		buf := make([]byte, 64<<10)
		for left := maxBuffered; left >= 0; {
			n, err := from.Read(buf)
			if errors.Is(err, os.ErrDeadlineExceeded) {
				// outputs.limit set the deadline. Still copy the buffered output, but only as much as
				// a buffer holds, because a background process may keep refilling it.
				n, err = readBuffered(from, buf)
				if n == 0 && err == nil {
					break
				}
				left -= n
			}
			if err != nil {
				return
			}

			o.reads.Add(1)
			_, err = to.Write(buf[:n])
			o.writes.Add(1)
			if err != nil {
				return
			}

			if n == len(buf) && n < sshframes.MaxFrame { // bulk output
				buf = make([]byte, sshframes.MaxFrame)
				enlargePipe(from)
			}
		}
		o.cut.Store(true)
	})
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

	quiet := silence
	seen := o.writes.Load()
	for quiet > 0 && total > 0 {
		select {
		case <-done:
			return
		case <-tick.C:
		}

		if writes := o.writes.Load(); writes != seen {
			seen = writes
			quiet = silence
			total -= step
		} else if o.reads.Load() == writes { // not blocked on the client
			quiet -= step
			total -= step
		}
	}

	// A deadline in the past interrupts the reads.
	for _, f := range o.files {
		if f.SetReadDeadline(time.Unix(1, 0)) != nil {
			closeFiles(f)
		}
	}
}
