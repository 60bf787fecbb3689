package cli

import (
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"time"

	"github.com/urfave/cli/v2"
	"golang.org/x/crypto/ssh"
	"golang.org/x/term"
)

func (e *env) shellCommand() *cli.Command {
	return leaf(&cli.Command{
		Name: "shell", Category: categoryDaily, Usage: "a shell on one host", ArgsUsage: "[USER@]HOST",
		Description: `It needs no SSH port and no key on the host, and the host may be behind a firewall
that lets nobody in. "fleet session ls" shows it, with what was done.

Enter, then ~. ends a session that does not answer any more.

Examples:
  fleet shell web1
  fleet shell deploy@web1 --reason "disk full, ticket 4711"

Exit codes: 0 the last command of the shell succeeded, else its own code; 255
there was no session, or it broke off, 64 usage`,
		Flags: shellFlags(),
	}, 1, 1, e.shell)
}

// resizeEvery is how often the size of the terminal is looked at: not every system
// tells of a change.
const resizeEvery = 250 * time.Millisecond

func (e *env) shell(c *cli.Context) error {
	return e.inSession(c, func(s *ssh.Session) error {
		s.Stdout, s.Stderr = e.out, e.err
		for _, name := range os.Environ() {
			if name, value, _ := strings.Cut(name, "="); name == "LANG" || strings.HasPrefix(name, "LC_") {
				_ = s.Setenv(name, value) // the host may not take it
			}
		}
		stdin, err := s.StdinPipe()
		if err != nil {
			return err
		}
		in := e.in
		if e.inTTY && e.outTTY {
			restore, err := e.terminal(s)
			if err != nil {
				return err
			}
			defer restore()
			in = &escapes{r: e.in, end: s.Close, fresh: true}
		}
		if err := s.Shell(); err != nil {
			return fmt.Errorf("start the shell: %w", err)
		}
		go feed(stdin, in)
		return s.Wait()
	})
}

// feed passes the standard input on. It ends with the session, or with this process:
// nothing ends a read of a terminal.
func feed(stdin io.WriteCloser, in io.Reader) {
	_, _ = io.Copy(stdin, in) // what runs there may end before its input does
	_ = stdin.Close()
}

// terminal makes this terminal the session's, until restore is called.
func (e *env) terminal(s *ssh.Session) (restore func(), err error) {
	in, out := int(os.Stdin.Fd()), int(os.Stdout.Fd())
	width, height, err := term.GetSize(out)
	if err != nil {
		width, height = 80, 24
	}
	if err := s.RequestPty(firstOf(e.getenv("TERM"), "xterm"), height, width, ssh.TerminalModes{}); err != nil {
		return nil, fmt.Errorf("ask for a terminal: %w", err)
	}
	before, err := term.MakeRaw(in)
	if err != nil {
		return nil, fmt.Errorf("take this terminal: %w", err)
	}
	ended := make(chan struct{})
	go func() {
		ticker := time.NewTicker(resizeEvery)
		defer ticker.Stop()
		for {
			select {
			case <-ended:
				return
			case <-ticker.C:
			}
			if w, h, err := term.GetSize(out); err == nil && (w != width || h != height) {
				width, height = w, h
				_ = s.WindowChange(h, w) // the session may have ended
			}
		}
	}()
	return func() {
		close(ended)
		_ = term.Restore(in, before) // there is nothing else to try
	}, nil
}

// escapes finds what ends a session from this side: a tilde and a dot at the
// beginning of a line, as in ssh.
type escapes struct {
	r     io.Reader
	end   func() error
	fresh bool // at the beginning of a line
	tilde bool // one was typed there
}

var errEscaped = errors.New("ended by ~ and a dot")

func (e *escapes) Read(b []byte) (int, error) {
	n, err := e.r.Read(b)
	for _, c := range b[:n] {
		if e.tilde && c == '.' {
			return 0, errors.Join(errEscaped, e.end())
		}
		e.tilde = e.fresh && c == '~'
		e.fresh = c == '\r' || c == '\n'
	}
	return n, err
}
