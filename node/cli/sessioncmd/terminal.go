package sessioncmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"syscall"
	"time"

	"golang.org/x/crypto/ssh"
	"golang.org/x/term"

	"fleet/node/cli/cmdenv"
	"fleet/node/lib/sleep"
)

// resizeEvery is the polling interval for the terminal size. Not every OS signals a resize.
const resizeEvery = 250 * time.Millisecond

// requestTerminal allocates a remote terminal that follows the size of the local one.
func requestTerminal(ctx context.Context, env *cmdenv.Env, s *ssh.Session, modes ssh.TerminalModes) error {
	width, height := terminalSize()
	if err := s.RequestPty(cmdenv.FirstOf(env.Getenv("TERM"), "xterm"), height, width, modes); err != nil {
		return fmt.Errorf("request a terminal: %w", err)
	}

	go func() {
		for sleep.For(ctx, resizeEvery) {
			if w, h := terminalSize(); w != width || h != height {
				width, height = w, h
				_ = s.WindowChange(h, w) // the session may have ended
			}
		}
	}()
	return nil
}

func terminalSize() (width, height int) {
	for _, f := range []*os.File{os.Stdout, os.Stdin} {
		if width, height, err := term.GetSize(int(f.Fd())); err == nil {
			return width, height
		}
	}
	return 80, 24
}

// enterRawMode puts stdin into raw mode until restore is called. Meanwhile, signals that
// would kill the process call abort instead, so that the caller can still restore the terminal.
// Main handles SIGINT and SIGTERM.
func enterRawMode(ctx context.Context, abort func(error)) (restore func(), err error) {
	signalled, stop := signal.NotifyContext(ctx, syscall.SIGHUP, syscall.SIGQUIT)
	context.AfterFunc(signalled, func() { abort(cmdenv.ExitError(cmdenv.ExitSession)) })

	in := int(os.Stdin.Fd())
	before, err := term.MakeRaw(in)
	if err != nil {
		stop()
		return nil, fmt.Errorf("put the terminal into raw mode: %w", err)
	}
	return func() {
		_ = term.Restore(in, before) // there is nothing else to try
		stop()
	}, nil
}

var errEscaped = errors.New("disconnected by the escape sequence")

const (
	inputChunkSize = 1 << 10
	maxReadAhead   = 16 << 20
)

// watchEscapes returns the input without escape sequences, and calls abort on "~.".
//
// Users type that sequence when the host has stopped accepting input, so reading must not wait for
// the host. One goroutine therefore reads ahead into a queue, and another feeds the returned reader
// from it. If the queue is full, reading waits and drops nothing.
func watchEscapes(ctx context.Context, in io.Reader, abort func(error)) io.Reader {
	queue := make(chan []byte, maxReadAhead/inputChunkSize)
	go queueInput(ctx, in, queue, abort)

	r, w := io.Pipe()
	context.AfterFunc(ctx, func() { _ = w.Close() })
	go func() {
		for b := range queue {
			_, _ = w.Write(b) // fails only after the session has ended
		}
		_ = w.Close()
	}()
	return r
}

// queueInput sends the filtered input to queue. It closes queue when the input or ctx ends, or the
// user types "~.".
func queueInput(ctx context.Context, in io.Reader, queue chan<- []byte, abort func(error)) {
	defer close(queue)
	var filter escapeFilter
	buffer := make([]byte, inputChunkSize)

	for {
		n, err := in.Read(buffer)
		inputEnded := err != nil // the last read can still return data
		send, quit := filter.next(buffer[:n])
		if quit {
			abort(errEscaped)
			return
		}
		if inputEnded && filter.held {
			send = append(send, '~') // nothing follows this tilde, so it starts no sequence
		}

		select {
		case queue <- send:
		case <-ctx.Done():
			return
		}
		if inputEnded {
			return
		}
	}
}

// escapeFilter implements the "~." and "~~" of ssh. A tilde at the start of a line is
// held back until the next character shows what it means.
type escapeFilter struct {
	midLine bool // a character has been sent since the last line break
	held    bool // the previous character was a tilde, and it was held back
}

// next filters the next piece of input. A sequence may be split between two pieces.
func (f *escapeFilter) next(typed []byte) (send []byte, quit bool) {
	for _, c := range typed {
		switch {
		case f.held && c == '.':
			return send, true
		case f.held && c == '~':
			// "~~" sends one tilde, so the held one is dropped.
		case f.held:
			send = append(send, '~') // not a sequence, so both characters are sent
		case !f.midLine && c == '~':
			f.held = true
			continue
		}

		send = append(send, c)
		f.held = false
		f.midLine = c != '\r' && c != '\n'
	}
	return send, false
}
