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
// would kill the process call abort instead. Main handles SIGINT and SIGTERM.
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

// watchEscapes returns the input without escape sequences, and calls abort on "~.".
// It reads up to 16 MiB ahead, so that it sees the sequence while the host accepts no
// input. Beyond that it waits and drops nothing.
func watchEscapes(ctx context.Context, in io.Reader, abort func(error)) io.Reader {
	const chunkSize = 1 << 10
	const readAhead = 16 << 20

	queue := make(chan []byte, readAhead/chunkSize)
	go func() {
		defer close(queue)
		var filter escapeFilter
		buffer := make([]byte, chunkSize)

		for {
			n, err := in.Read(buffer)
			send, quit := filter.next(buffer[:n])
			if quit {
				abort(errEscaped)
				return
			}
			if err != nil && filter.held {
				send = append(send, '~') // the input has ended, so this tilde starts no sequence
			}

			select {
			case queue <- send:
			case <-ctx.Done():
				return
			}
			if err != nil {
				return
			}
		}
	}()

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

// escapeFilter implements the "~." and "~~" of ssh. A tilde at the start of a line is
// held back until the next character shows what it means.
type escapeFilter struct{ midLine, held bool }

func (f *escapeFilter) next(typed []byte) (send []byte, quit bool) {
	for _, c := range typed {
		switch {
		case f.held && c == '.':
			return send, true
		case f.held && c != '~':
			send = append(send, '~')
		case !f.held && !f.midLine && c == '~':
			f.held = true
			continue
		}

		send = append(send, c)
		f.held = false
		f.midLine = c != '\r' && c != '\n'
	}
	return send, false
}
