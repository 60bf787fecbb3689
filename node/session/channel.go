package session

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"sync"
	"syscall"
	"time"

	"golang.org/x/crypto/ssh"

	"fleet/node/process"
)

// terminalDrain is how long what a shell has left in the background may hold its
// terminal before the user is told that he is logged out.
const terminalDrain = 100 * time.Millisecond

// channel is a shell, a command or a subsystem, with its child.
type channel struct {
	ssh.Channel
	s      *session
	number int // from 1, in the recording

	env      []string  // of the client
	terminal *terminal // nil: none
	begun    bool

	mu    sync.Mutex
	child process.Identity // guarded by mu; zero while there is none
	left  bool             // guarded by mu: the user has gone
	ended chan struct{}    // closed when the child has ended
}

// terminal is that of a channel.
type terminal struct {
	child, screen *os.File
	term          string
	shown         *output
	resize        string // code of events
}

// size is that of a terminal, in characters and in pixels.
type size struct{ Columns, Rows, Width, Height uint32 }

// bounded is a size that a terminal can have: some clients have none to tell.
func (s size) bounded() size {
	const most = 1<<16 - 1
	s.Columns, s.Rows, s.Width, s.Height = min(s.Columns, most), min(s.Rows, most), min(s.Width, most), min(s.Height, most)
	return s
}

func (s size) String() string { return fmt.Sprintf("%dx%d", s.Columns, s.Rows) }

// What clients send with a request; the fields are those of RFC 4254.
type (
	envRequest      struct{ Name, Value string }
	execRequest     struct{ Command string }
	exitStatus      struct{ Status uint32 }
	nameRequest     struct{ Name string } // of a signal or subsystem
	terminalRequest struct {
		Term                         string
		Columns, Rows, Width, Height uint32
		Modes                        string
	}
)

func (s *session) serveChannel(n ssh.NewChannel) error {
	ch, requests, err := n.Accept()
	if err != nil {
		return err
	}
	c := &channel{Channel: ch, s: s, number: int(s.numbers.Add(1)), ended: make(chan struct{})}
	defer ch.Close() // it may be closed
	defer c.hangUp()
	for r := range requests {
		ok := c.request(r)
		if r.WantReply {
			if err := r.Reply(ok, nil); err != nil {
				return err
			}
		}
	}
	return nil
}

// request does what a client asks of a channel.
func (c *channel) request(r *ssh.Request) bool {
	switch r.Type {
	case "env":
		var e envRequest
		if ssh.Unmarshal(r.Payload, &e) != nil || !mayBring(e.Name) || len(c.env) == maxBrought || c.begun {
			return false
		}
		c.env = append(c.env, e.Name+"="+e.Value)
		return true
	case "pty-req":
		var t terminalRequest
		if ssh.Unmarshal(r.Payload, &t) != nil || c.terminal != nil || c.begun {
			return false
		}
		if err := c.open(t); err != nil {
			c.say(err.Error())
			return false
		}
		return true
	case "window-change":
		var s size
		if ssh.Unmarshal(r.Payload, &s) != nil || c.terminal == nil {
			return false
		}
		s = s.bounded()
		if resize(c.terminal.screen, s) != nil { // it is closed
			return false
		}
		return c.s.record.write(c.terminal.resize, s.String()) == nil
	case "shell":
		return c.begin("shell", loginArgs(c.s.Account.Shell, ""), nil)
	case "exec":
		var e execRequest
		return ssh.Unmarshal(r.Payload, &e) == nil && c.begin("exec "+e.Command, loginArgs(c.s.Account.Shell, e.Command), nil)
	case "subsystem":
		var n nameRequest
		if ssh.Unmarshal(r.Payload, &n) != nil || n.Name != "sftp" {
			return false
		}
		args, err := childArgs(childFiles)
		if err != nil {
			c.say(err.Error())
			return false
		}
		return c.begin("sftp", args, &files{event: c.s.event, asked: map[uint32]asked{}, open: map[string]*file{}})
	case "signal":
		var n nameRequest
		return ssh.Unmarshal(r.Payload, &n) == nil && c.signal(n.Name)
	case "auth-agent-req@openssh.com":
		c.say("your SSH agent is not forwarded: who is root on a host could use your keys")
	case "x11-req":
		c.say("X11 is not forwarded: who is root on a host could read your keyboard and screen")
	}
	return false
}

// open opens the terminal that a client asked for.
func (c *channel) open(r terminalRequest) (err error) {
	t := &terminal{term: r.Term}
	s := size{r.Columns, r.Rows, r.Width, r.Height}.bounded()
	if t.child, t.screen, err = openTerminal(c.s.Account, s, r.Modes); err != nil {
		return err
	}
	shown := &stream{r: &c.s.record, text: true}
	if shown.code, t.resize, err = c.s.record.terminal(c.number, t.term, s); err != nil {
		_, _ = t.child.Close(), t.screen.Close() // the first error counts
		return err
	}
	t.shown = &output{c.s, shown, c}
	c.terminal = t
	return nil
}

// record is what keeps what passes.
type record interface{ write(b []byte) error }

// output is a way to the user. What he reads was recorded before.
type output struct {
	s      *session
	record record
	to     io.Writer
}

func (o *output) Write(b []byte) (int, error) {
	o.s.active()
	if err := o.record.write(b); err != nil {
		o.s.unrecorded(err)
		return 0, err
	}
	return o.to.Write(b)
}

// input is what comes from the user.
type input struct {
	s      *session
	record record // nil: not recorded
	from   io.Reader
}

func (i *input) Read(b []byte) (int, error) {
	n, err := i.from.Read(b)
	i.s.active()
	if i.record != nil && n > 0 {
		if err := i.record.write(b[:n]); err != nil {
			i.s.unrecorded(err)
			return 0, err
		}
	}
	return n, err
}

// stream is one of this channel's that has no terminal.
func (c *channel) stream(name string) *stream {
	return &stream{r: &c.s.record, code: fmt.Sprintf("%s.%d", name, c.number)}
}

// begin starts the child of a channel. Watched is what sees the files that pass, or nil.
func (c *channel) begin(what string, args []string, watched *files) bool {
	if c.begun {
		return false
	}
	c.begun = true
	if c.s.refused.Swap(false) {
		c.say("no port of this host is forwarded to you: others on it could use it")
	}
	c.s.mu.Lock()
	c.s.channels[c] = struct{}{}
	c.s.mu.Unlock()
	c.s.children.Go(func() {
		defer close(c.ended)
		code := c.run(what, args, watched)
		c.s.mu.Lock()
		delete(c.s.channels, c)
		c.s.mu.Unlock()
		_ = c.CloseWrite() // the client may have left
		_, _ = c.SendRequest("exit-status", false, ssh.Marshal(exitStatus{uint32(code)}))
		_ = c.Close()
	})
	return true
}

// run runs the child of a channel and gives its exit code.
func (c *channel) run(what string, args []string, watched *files) int {
	if err := c.s.event(what); err != nil {
		return c.failed(err)
	}
	spec := process.Spec{Args: args, Env: c.s.environment(c), Grace: killGrace, Spawned: c.spawned}
	from, to := &input{s: c.s, from: c}, io.WriteCloser(nil)
	if t := c.terminal; t != nil {
		spec.Terminal, spec.Screen, spec.Stdout, spec.Drain = t.child, t.screen, t.shown, terminalDrain
		to = notClosed{t.screen} // a terminal has no end of input
	} else {
		in, out, err := os.Pipe()
		if err != nil {
			return c.failed(err)
		}
		defer out.Close()
		to = out
		shown := &output{s: c.s, to: c}
		if watched != nil {
			from.record, shown.record = &packets{see: watched.request}, &packets{see: watched.answer}
		} else {
			from.record, shown.record = c.stream("stdin"), c.stream("stdout")
		}
		spec.Stdin, spec.Stdout, spec.Stderr = in, shown, &output{c.s, c.stream("stderr"), c.Stderr()}
	}
	go func() { // ends with the channel, which is closed when the child has ended
		_, _ = io.Copy(to, from) // a child that reads no more is no error
		_ = to.Close()
	}()
	exit, err := c.s.Start(c.s.ctx, spec)
	if err != nil {
		return c.failed(err)
	}
	if watched != nil {
		if err := watched.end(); err != nil {
			return c.failed(err)
		}
	}
	return exit.Code
}

type notClosed struct{ io.Writer }

func (notClosed) Close() error { return nil }

// failed tells the user why nothing ran.
func (c *channel) failed(err error) int {
	c.say(err.Error())
	return 255 // as ssh says it
}

// say writes a line of the agent's own to the user. He may have left.
func (c *channel) say(text string) {
	line := "fleet: " + strings.ReplaceAll(text, "\n", " ")
	if t := c.terminal; t != nil {
		line = "\r\n" + line + "\r\n"
		// Not by its Write: a warning keeps no session awake, and the user of one that
		// is not recorded any more must read why it ends.
		_ = t.shown.record.write([]byte(line))
		_, _ = io.WriteString(c, line)
		return
	}
	_, _ = io.WriteString(c.Stderr(), line+"\n")
}

func (c *channel) spawned(id process.Identity) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.child = id
	if c.left {
		return errors.New("the client has left")
	}
	return nil
}

// signals are those that a client may send, by their names in SSH.
var signals = map[string]syscall.Signal{
	"HUP": syscall.SIGHUP, "INT": syscall.SIGINT, "QUIT": syscall.SIGQUIT, "TERM": syscall.SIGTERM, "KILL": syscall.SIGKILL,
}

func (c *channel) signal(name string) bool {
	sig, ok := signals[name]
	c.mu.Lock()
	defer c.mu.Unlock()
	if !ok || c.child.PID == 0 {
		return false
	}
	c.child.Signal(sig)
	return true
}

// hangUp waits for the end of the child of a channel whose user has gone.
func (c *channel) hangUp() {
	if !c.begun {
		if t := c.terminal; t != nil {
			_, _ = t.child.Close(), t.screen.Close()
		}
		return
	}
	if c.s.over.Err() != nil { // it is killed, with what would ignore a hangup
		<-c.ended
		return
	}
	c.mu.Lock()
	c.left = true
	c.mu.Unlock()
	c.signal("HUP")
	if t := c.terminal; t != nil {
		_ = t.screen.Close() // it may be closed
	}
	select {
	case <-c.ended:
	case <-time.After(hangupPatience):
		c.signal("KILL")
		<-c.ended
	}
}

const defaultShell = "/bin/sh"

// loginArgs are what a login runs: the user's shell, for a command or for himself.
func loginArgs(shell, command string) []string {
	shell = cmp.Or(shell, defaultShell)
	if command != "" {
		return atHome(shell, "-c", command)
	}
	return atHome(shell, "-l")
}

// atHome makes a program begin in the home of its user, which root may not be able
// to enter.
func atHome(program ...string) []string {
	return append([]string{"/bin/sh", "-c", home, "sh"}, program...)
}

const home = `cd -- "$HOME" 2>/dev/null || echo "fleet: the home directory $HOME cannot be entered" >&2; unset OLDPWD; exec "$@"`
