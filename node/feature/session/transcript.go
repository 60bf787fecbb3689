package session

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"net"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"fleet/node/fleet"
)

const (
	syslogPriority = 10<<3 | 6 // authpriv.info
	syslogTag      = "fleet-session"

	maxQueued = 4096 // lines

	// syslogTimeout limits one write, the pause after a failure, and Close.
	syslogTimeout = time.Second
)

var errSyslogSlow = errors.New("syslog is too slow")

// A Transcript sends the output and events of one session to the local syslog. It drops
// lines rather than delay the session. A nil Transcript discards its input.
type Transcript struct {
	socket string
	prefix string
	queue  chan string
	done   chan struct{}
	closed atomic.Pointer[time.Time] // the deadline for the remaining lines

	mu      sync.Mutex            // guards what follows, and sending to queue
	streams map[string]*plainText // nil after Close
	lines   int

	// Only run uses these until done is closed.
	conn   net.Conn
	sent   int
	err    error
	failed time.Time
}

// NewTranscript starts a transcript to a Unix socket. The caller must close it.
func NewTranscript(socket string, id fleet.CommandID, operator, account string) *Transcript {
	t := &Transcript{
		socket:  socket,
		prefix:  fmt.Sprintf("session=%s operator=%.128q account=%.128q", id, operator, account),
		queue:   make(chan string, maxQueued),
		done:    make(chan struct{}),
		streams: map[string]*plainText{},
	}
	go t.run()
	t.writeEvent("session opened")
	return t
}

// writeOutput takes the next bytes of a stream.
func (t *Transcript) writeOutput(stream string, b []byte) {
	if t == nil {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.streams == nil {
		return
	}
	if t.streams[stream] == nil {
		t.streams[stream] = &plainText{}
	}
	t.streams[stream].write(b, t.emitter(stream))
}

// writeEvent adds a line from the agent, after any unfinished lines of output.
func (t *Transcript) writeEvent(text string) {
	if t == nil {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.streams != nil {
		t.flushLocked()
		escapeLines(text, t.emitter("event"))
	}
}

func (t *Transcript) flushLocked() {
	for _, name := range slices.Sorted(maps.Keys(t.streams)) {
		t.streams[name].flush(len(t.streams[name].line), t.emitter(name))
	}
	clear(t.streams) // each command has an event, so this bounds the map
}

// emitter returns a function that queues a line. Lines are numbered, so that a reader can
// see gaps, including those that the syslog daemon causes.
func (t *Transcript) emitter(stream string) func(string) {
	return func(text string) {
		t.lines++
		if len(t.queue) < maxQueued-1 { // the last slot is for Close
			t.queue <- t.format(stream, text)
		}
	}
}

func (t *Transcript) format(stream, text string) string {
	return fmt.Sprintf("<%d>%s %s[%d]: %s line=%d %s: %s\n",
		syslogPriority, time.Now().Format(time.Stamp), syslogTag, os.Getpid(), t.prefix, t.lines, stream, text)
}

// Close sends the remaining lines. It returns how many lines were dropped, and why.
func (t *Transcript) Close() (dropped int, cause error) {
	t.mu.Lock()
	t.flushLocked()
	t.lines++
	t.queue <- t.format("event", "session closed")
	t.streams = nil
	t.mu.Unlock()

	t.closed.Store(new(time.Now().Add(syslogTimeout)))
	close(t.queue)
	<-t.done

	if t.sent == t.lines {
		return 0, nil
	}
	return t.lines - t.sent, cmp.Or(t.err, errSyslogSlow)
}

func (t *Transcript) run() {
	defer close(t.done)
	for line := range t.queue {
		deadline := time.Now().Add(syslogTimeout)
		if final := t.closed.Load(); final != nil {
			deadline = *final
		}
		if time.Since(t.failed) < syslogTimeout {
			continue // lines are dropped during the pause after a failure
		}

		connected := t.conn != nil
		err := t.send(line, deadline)
		if err != nil && connected && time.Now().Before(deadline) { // syslog may have restarted
			err = t.send(line, deadline)
		}
		if err != nil {
			t.err = err
			t.failed = time.Now()
		} else {
			t.sent++
		}
	}

	if t.conn != nil {
		_ = t.conn.Close() // every write has been checked
	}
}

func (t *Transcript) send(line string, deadline time.Time) (err error) {
	if t.socket == "" {
		return errors.New("this host has no syslog socket")
	}

	if t.conn == nil {
		dialer := net.Dialer{Deadline: deadline}
		t.conn, err = dialer.Dial("unixgram", t.socket)
		if err != nil {
			t.conn, err = dialer.Dial("unix", t.socket)
		}
		if err != nil {
			return err
		}
	}

	if err = t.conn.SetWriteDeadline(deadline); err == nil {
		_, err = t.conn.Write([]byte(line))
	}
	if err != nil {
		_ = t.conn.Close() // a stream may have taken part of the line
		t.conn = nil
	}
	return err
}
