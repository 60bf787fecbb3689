package recordings

import (
	"context"
	"sync"
	"time"

	"filippo.io/age"

	"fleet/node/fleet"
	"fleet/node/lib/sleep"
)

const (
	every    = 500 * time.Millisecond // how long a piece is gathered
	waiting  = 1 << 20                // bytes that no voter has yet, before the session waits
	insist   = time.Minute            // for one piece
	patience = 2 * time.Second        // before the next try

	// grace bounds delivery after the context has ended. It is well below the agent's stop timeout.
	grace = 8 * time.Second
)

// Writer is the recording of one session, on its host.
type Writer struct {
	ctx  context.Context
	to   []age.Recipient
	send func(ctx context.Context, n uint32, sealed []byte) error

	mu   sync.Mutex // guards all below
	room *sync.Cond // there is room again, or an error
	buf  []byte
	err  error
	last bool

	wake chan struct{}
	done chan struct{} // closed when all is sent, or nothing more is
}

// NewWriter begins a recording that is sealed to the auditors. send brings a piece to
// the voters. When ctx ends, writes no longer wait, and delivery stops after grace.
func NewWriter(ctx context.Context, to []age.Recipient, send func(ctx context.Context, n uint32, sealed []byte) error) *Writer {
	w := &Writer{ctx: ctx, to: to, send: send, wake: make(chan struct{}, 1), done: make(chan struct{})}
	w.room = sync.NewCond(&w.mu)
	go w.run()
	return w
}

// Write takes a part of the recording. It waits while the voters are behind.
func (w *Writer) Write(b []byte) (int, error) {
	stop := context.AfterFunc(w.ctx, func() { w.fail(nil) }) // only wakes the loop below
	defer stop()
	w.mu.Lock()
	defer w.mu.Unlock()
	for len(w.buf) > waiting && w.err == nil {
		if w.ctx.Err() != nil {
			return 0, context.Cause(w.ctx)
		}
		w.room.Wait()
	}
	if w.err != nil {
		return 0, w.err
	}
	w.buf = append(w.buf, b...)
	if len(w.buf) >= maxPlain {
		w.nudge()
	}
	return len(b), nil
}

// Close sends what is left and answers whether all of the recording is kept.
func (w *Writer) Close() error {
	w.mu.Lock()
	w.last = true
	w.mu.Unlock()
	w.nudge()
	<-w.done
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.err
}

func (w *Writer) nudge() {
	select {
	case w.wake <- struct{}{}:
	default:
	}
}

// fail keeps the first error, on which writes end.
func (w *Writer) fail(err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.err == nil {
		w.err = err
	}
	w.room.Broadcast()
}

// run sends pieces until the last one. It goes on after ctx: what was shown is kept.
func (w *Writer) run() {
	defer close(w.done)
	ctx, cancel := context.WithCancel(context.WithoutCancel(w.ctx))
	defer cancel()
	defer context.AfterFunc(w.ctx, func() {
		sleep.For(ctx, grace)
		cancel()
	})()
	for n := uint32(0); ; {
		w.mu.Lock()
		plain, last := w.buf[:min(len(w.buf), maxPlain)], w.last
		w.mu.Unlock()
		if len(plain) == 0 {
			if last {
				return
			}
			w.pause()
			continue
		}
		sealed, err := seal(w.to, plain)
		if err == nil {
			err = w.deliver(ctx, n, sealed)
		}
		if err != nil {
			w.fail(fleet.Errorf(fleet.Unavailable, "the session cannot be recorded: %w", err))
			return
		}
		n++
		w.mu.Lock()
		w.buf = append([]byte(nil), w.buf[len(plain):]...)
		w.room.Broadcast()
		full := len(w.buf) >= maxPlain || w.last
		w.mu.Unlock()
		if !full {
			w.pause()
		}
	}
}

// pause waits until something is to be sent at once, or for a while.
func (w *Writer) pause() {
	select {
	case <-w.wake:
	case <-time.After(every):
	}
}

// deliver tries until a voter has the piece, for a while.
func (w *Writer) deliver(ctx context.Context, n uint32, sealed []byte) error {
	ctx, cancel := context.WithTimeout(ctx, insist)
	defer cancel()
	for {
		err := w.send(ctx, n, sealed)
		if err == nil || fleet.KindOf(err) == fleet.Denied || fleet.KindOf(err) == fleet.TooLarge {
			return err
		}
		if !sleep.For(ctx, patience) {
			return err
		}
	}
}
