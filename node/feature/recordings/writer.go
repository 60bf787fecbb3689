package recordings

import (
	"context"
	"sync"
	"time"

	"filippo.io/age"

	"fleet/node/fleet"
	"fleet/node/lib/sleep"
	"fleet/node/protocol/sessioncast"
)

const (
	flushEvery     = 500 * time.Millisecond // how long output is buffered for one chunk
	maxBuffered    = 1 << 20                // undelivered bytes at which the session blocks
	deliverTimeout = time.Minute            // how long delivery of one chunk is retried
	retryDelay     = 2 * time.Second        // pause between attempts

	// grace bounds delivery after the context has ended. It is well below the agent's stop timeout.
	grace = 8 * time.Second
)

// Writer is the recording of one session, on its host.
type Writer struct {
	ctx  context.Context
	to   []age.Recipient
	send func(ctx context.Context, n uint32, sealed []byte) error

	mu   sync.Mutex // guards all below
	room *sync.Cond // signals free buffer space, or an error
	buf  []byte
	err  error
	last bool

	wake chan struct{}
	done chan struct{} // closed when delivery has finished or failed
}

// NewWriter starts a recording that is encrypted to the auditors. send delivers a chunk to the
// voters. When ctx ends, writes no longer block, and delivery stops after grace.
func NewWriter(ctx context.Context, to []age.Recipient, send func(ctx context.Context, n uint32, sealed []byte) error) *Writer {
	w := &Writer{ctx: ctx, to: to, send: send, wake: make(chan struct{}, 1), done: make(chan struct{})}
	w.room = sync.NewCond(&w.mu)
	go w.run()
	return w
}

// Write appends to the recording. It blocks while too much is undelivered.
func (w *Writer) Write(b []byte) (int, error) {
	stop := context.AfterFunc(w.ctx, func() { w.fail(nil) }) // only wakes the loop below
	defer stop()

	w.mu.Lock()
	defer w.mu.Unlock()
	for len(w.buf) > maxBuffered && w.err == nil {
		if w.ctx.Err() != nil {
			return 0, context.Cause(w.ctx)
		}
		w.room.Wait()
	}
	if w.err != nil {
		return 0, w.err
	}

	w.buf = append(w.buf, b...)
	if len(w.buf) >= sessioncast.MaxPlain {
		w.requestFlush()
	}
	return len(b), nil
}

// Close flushes the recording, and returns an error unless all of it was stored.
func (w *Writer) Close() error {
	w.mu.Lock()
	w.last = true
	w.mu.Unlock()

	w.requestFlush()
	<-w.done

	w.mu.Lock()
	defer w.mu.Unlock()
	return w.err
}

func (w *Writer) requestFlush() {
	select {
	case w.wake <- struct{}{}:
	default:
	}
}

// fail records the first error, which later writes return.
func (w *Writer) fail(err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.err == nil {
		w.err = err
	}
	w.room.Broadcast()
}

// run sends all chunks. It continues after ctx ends, so that output that was displayed is
// still stored.
func (w *Writer) run() {
	defer close(w.done)
	ctx, cancel := context.WithCancel(context.WithoutCancel(w.ctx))
	defer cancel()
	stop := context.AfterFunc(w.ctx, func() {
		sleep.For(ctx, grace)
		cancel()
	})
	defer stop()

	for n := uint32(0); ; {
		w.mu.Lock()
		plain := w.buf[:min(len(w.buf), sessioncast.MaxPlain)]
		last := w.last
		w.mu.Unlock()
		if len(plain) == 0 {
			if last {
				return
			}
			w.pause()
			continue
		}

		sealed, err := sessioncast.Seal(w.to, plain)
		if err == nil {
			err = w.deliver(ctx, n, sealed)
		}
		if err != nil {
			w.fail(fleet.Errorf(fleet.Unavailable, "the session cannot be recorded: %w", err))
			return
		}
		n++

		// The chunk leaves the buffer only now, so that it counts toward maxBuffered until it is stored.
		w.mu.Lock()
		w.buf = append([]byte(nil), w.buf[len(plain):]...)
		w.room.Broadcast()
		full := len(w.buf) >= sessioncast.MaxPlain || w.last
		w.mu.Unlock()
		if !full {
			w.pause()
		}
	}
}

// pause waits for flushEvery, or until a flush is requested.
func (w *Writer) pause() {
	select {
	case <-w.wake:
	case <-time.After(flushEvery):
	}
}

// deliver sends a chunk to a voter, retrying for up to deliverTimeout.
func (w *Writer) deliver(ctx context.Context, n uint32, sealed []byte) error {
	ctx, cancel := context.WithTimeout(ctx, deliverTimeout)
	defer cancel()
	for {
		err := w.send(ctx, n, sealed)
		if err == nil || fleet.KindOf(err) == fleet.Denied || fleet.KindOf(err) == fleet.TooLarge {
			return err
		}
		if !sleep.For(ctx, retryDelay) {
			return err
		}
	}
}
