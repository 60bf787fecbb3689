package console

// A stream, such as a terminal, is a sequence of frames in each direction between the console and the
// page in the browser. A socket buffers them between two parties:
//
//   - The route's handler calls send, Write and receive, and never notices a lost connection.
//   - The current connection (streams.go) takes outgoing frames from pending, passes incoming ones to
//     deliver, and calls confirm with the page's acknowledgments.
//
// For example, if frames 0 to 4 were sent and the page has confirmed three, the outbox has frames 3
// and 4. A new connection sends those again.

import (
	"context"
	"encoding/json"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// resumeWithin is how long a stream waits for its page to reconnect. The page has the same constant.
	resumeWithin = 2 * time.Minute

	// Sending blocks while the page has not confirmed this much.
	maxUnconfirmedBytes  = 1 << 20
	maxUnconfirmedFrames = 256
)

// A frame is one message of a stream, in either direction: JSON text, or bytes.
type frame struct {
	Text  string `json:",omitempty"`
	Bytes []byte `json:",omitempty"`
}

// A message is a text frame to the page. The last one has Error or Done.
type message struct {
	Event any      `json:",omitempty"`
	Error *problem `json:",omitempty"`
	Done  bool     `json:",omitempty"`
}

// A socket is the console's end of a stream. It outlives the connections that carry it: each side
// numbers its frames, and keeps them until the other has confirmed them.
type socket struct {
	ctx      context.Context // the socket's lifetime
	close    context.CancelFunc
	abandon  *time.Timer // closes the socket unless touch is called
	inbox    chan frame
	finished chan none // closed when the last frame is in outbox

	delivering sync.Mutex   // keeps incoming frames in order
	received   atomic.Int64 // frames from the page

	mu        sync.Mutex         // guards what follows
	outbox    []frame            // unconfirmed frames
	size      int                // of outbox, in bytes
	confirmed int64              // frames before outbox[0]
	changed   chan none          // closed and replaced at each change
	detach    context.CancelFunc // ends the current connection
}

func newSocket(ctx context.Context) *socket {
	s := &socket{inbox: make(chan frame), finished: make(chan none), changed: make(chan none), detach: func() {}}
	s.ctx, s.close = context.WithCancel(ctx)
	s.abandon = time.AfterFunc(resumeWithin, s.close)
	context.AfterFunc(s.ctx, func() { s.abandon.Stop() })
	return s
}

// touch records that the page is connected.
func (s *socket) touch() {
	if s.ctx.Err() == nil {
		s.abandon.Reset(resumeWithin)
	}
}

// update makes a change, and wakes those who wait for one.
func (s *socket) update(change func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	change()
	close(s.changed)
	s.changed = make(chan none)
}

// attach returns the context of a new connection, and ends that of the previous one.
func (s *socket) attach() (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(s.ctx)
	s.update(func() {
		s.detach()
		s.detach = cancel
	})
	return ctx, cancel
}

func (s *socket) appendLocked(f frame) {
	s.outbox = append(s.outbox, f)
	s.size += len(f.Text) + len(f.Bytes)
}

// send queues a frame for the page. It blocks while the outbox is full.
func (s *socket) send(f frame) error {
	for s.ctx.Err() == nil {
		s.mu.Lock()
		full := s.size >= maxUnconfirmedBytes || len(s.outbox) >= maxUnconfirmedFrames
		changed := s.changed
		s.mu.Unlock()

		if !full {
			s.update(func() { s.appendLocked(f) })
			return nil
		}
		select {
		case <-changed:
		case <-s.ctx.Done():
		}
	}
	return s.ctx.Err()
}

func (s *socket) sendEvent(event any) error {
	b, err := json.Marshal(message{Event: event})
	if err != nil {
		return err
	}
	return s.send(frame{Text: string(b)})
}

// Write sends a binary frame.
func (s *socket) Write(b []byte) (int, error) {
	if len(b) == 0 {
		return 0, nil
	}
	if err := s.send(frame{Bytes: slices.Clone(b)}); err != nil {
		return 0, err
	}
	return len(b), nil
}

// lastFrame returns the frame that ends a stream.
func lastFrame(err error) frame {
	b, _ := json.Marshal(message{Error: problemOf(err), Done: err == nil}) // it has only strings
	return frame{Text: string(b)}
}

// finish sends the last frame.
func (s *socket) finish(err error) {
	s.update(func() {
		s.appendLocked(lastFrame(err))
		close(s.finished)
	})
}

// receive returns the next frame of the page.
func (s *socket) receive() (b []byte, binary bool, _ error) {
	select {
	case f := <-s.inbox:
		// Only one of Bytes and Text is set.
		content := append(f.Bytes, f.Text...)
		isBinary := f.Text == ""
		return content, isBinary, nil
	case <-s.ctx.Done():
		return nil, false, s.ctx.Err()
	}
}

// discardInput drops the page's frames until the socket is closed.
func (s *socket) discardInput() {
	for {
		if _, _, err := s.receive(); err != nil {
			return
		}
	}
}

// deliver passes a frame of the page to receive. The page repeats its unconfirmed frames when it
// reconnects, so any frame other than the next one is dropped.
func (s *socket) deliver(number int64, f frame) {
	s.delivering.Lock()
	defer s.delivering.Unlock()
	if number != s.received.Load() {
		return
	}

	select {
	case s.inbox <- f:
	case <-s.finished: // the handler has returned, and may no longer call receive
	case <-s.ctx.Done():
	}
	s.update(func() { s.received.Add(1) })
}

// confirm records that the page has received count frames in all, and drops them from the outbox.
// Once the page has the last frame of a finished stream, it closes the socket.
func (s *socket) confirm(count int64) {
	s.update(func() {
		for s.confirmed < count && len(s.outbox) > 0 {
			s.size -= len(s.outbox[0].Text) + len(s.outbox[0].Bytes)
			s.outbox = s.outbox[1:]
			s.confirmed++
		}

		select {
		case <-s.finished:
			if len(s.outbox) == 0 {
				s.close()
			}
		default:
		}
	})
}

// A batch is consecutive frames of one side.
type batch struct {
	First    int64 // the number of Frames[0], from 0
	Frames   []frame
	Received int64 // frames of the other side
}

// pending returns the unconfirmed frames from a number on, and a channel that reports the next change.
func (s *socket) pending(from int64) (batch, <-chan none) {
	s.mu.Lock()
	defer s.mu.Unlock()

	// Convert the frame number to an index in the outbox. It can come from the page, so clamp it.
	skip := max(0, from-s.confirmed)
	skip = min(skip, int64(len(s.outbox)))
	unconfirmed := batch{
		First:    s.confirmed + skip,
		Frames:   slices.Clone(s.outbox[skip:]),
		Received: s.received.Load(),
	}
	return unconfirmed, s.changed
}
