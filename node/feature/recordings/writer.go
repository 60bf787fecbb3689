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

// Writer is the recording of one session, on its host. Write appends to a buffer, which a goroutine
// cuts into numbered chunks, encrypts and sends in order. If delivery falls behind, Write blocks,
// and if it fails, so does Write. That limits how much output can go unrecorded.
type Writer struct {
	ctx  context.Context
	to   []age.Recipient
	send func(ctx context.Context, n uint32, sealed []byte) error

	mu     sync.Mutex // guards all below
	room   *sync.Cond // signals free buffer space, or an error
	buf    []byte     // output that is not stored yet
	err    error
	closed bool

	wake chan struct{} // requests a flush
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
	stop := context.AfterFunc(w.ctx, w.wakeWriters) // a sync.Cond cannot wait for a context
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
	w.closed = true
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

func (w *Writer) wakeWriters() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.room.Broadcast()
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

	// The context for deliveries outlasts w.ctx by grace.
	ctx, cancel := context.WithCancel(context.WithoutCancel(w.ctx))
	defer cancel()
	stop := context.AfterFunc(w.ctx, func() {
		sleep.For(ctx, grace)
		cancel()
	})
	defer stop()

	if err := w.sendChunks(ctx); err != nil {
		w.fail(fleet.Errorf(fleet.Unavailable, "the session cannot be recorded: %w", err))
	}
}

// sendChunks delivers the buffer until it is empty after Close.
func (w *Writer) sendChunks(ctx context.Context) error {
	var number uint32
	for {
		plain, closed := w.peekChunk()
		if len(plain) == 0 {
			if closed {
				return nil
			}
			w.pause()
			continue
		}

		sealed, err := sessioncast.Seal(w.to, plain)
		if err != nil {
			return err
		}
		if err := w.deliver(ctx, number, sealed); err != nil {
			return err
		}
		number++

		// The chunk leaves the buffer only now, so that it counts toward maxBuffered until it is stored.
		if nextIsDue := w.dropChunk(len(plain)); !nextIsDue {
			w.pause()
		}
	}
}

// peekChunk returns the start of the buffer, and whether Close was called.
func (w *Writer) peekChunk() (plain []byte, closed bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.buf[:min(len(w.buf), sessioncast.MaxPlain)], w.closed
}

// dropChunk removes size bytes from the buffer, and reports whether to send the next chunk at once.
func (w *Writer) dropChunk(size int) (nextIsDue bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.buf = append([]byte(nil), w.buf[size:]...)
	w.room.Broadcast()
	return len(w.buf) >= sessioncast.MaxPlain || w.closed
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
