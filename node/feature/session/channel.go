package session

import (
	"fmt"
	"io"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"golang.org/x/crypto/ssh"

	"fleet/node/protocol/filecopy"
	"fleet/node/protocol/sessionwire"
	"fleet/node/system/login"
)

// channel is an SSH session channel, which runs a shell, command or subsystem.
type channel struct {
	ssh.Channel
	s      *session
	number int // identifies the channel in the recording; starts at 1

	stdout, stderr *lockedWriter

	env      []string  // variables that the client set
	agent    string    // SSH_AUTH_SOCK, if the client asked for it
	plain    bool      // the client sent PlainShellRequest
	terminal *terminal // nil without a terminal
	command  *command  // nil until one is requested

	closed  chan struct{}
	endOnce sync.Once
	warned  atomic.Value // the last text of Config.Warnings
}

// lockedWriter lets the agent's messages share a stream with a command's output.
type lockedWriter struct {
	sync.Mutex
	w io.Writer
}

func (l *lockedWriter) Write(b []byte) (int, error) {
	l.Lock()
	defer l.Unlock()
	return l.w.Write(b)
}

// closeWrite sends EOF, which must not run concurrently with a write.
func (c *channel) closeWrite() {
	c.stdout.Lock()
	defer c.stdout.Unlock()
	c.stderr.Lock()
	defer c.stderr.Unlock()
	_ = c.CloseWrite() // the client may have left
}

// terminal is a channel's pseudoterminal.
type terminal struct {
	device
	term   string
	shown  *output
	resize string // the recording's event code for resizes
}

// size is a terminal's size, in characters and in pixels.
type size struct{ Columns, Rows, Width, Height uint32 }

// bounded clamps each dimension to 16 bits.
func (s size) bounded() size {
	const limit = 1<<16 - 1
	return size{
		Columns: min(s.Columns, limit),
		Rows:    min(s.Rows, limit),
		Width:   min(s.Width, limit),
		Height:  min(s.Height, limit),
	}
}

func (s size) String() string { return fmt.Sprintf("%dx%d", s.Columns, s.Rows) }

// Payloads of channel requests, as defined in RFC 4254.
type (
	envRequest      struct{ Name, Value string }
	execRequest     struct{ Command string }
	nameRequest     struct{ Name string } // a signal or subsystem name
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

	c := &channel{
		Channel: ch,
		s:       s,
		number:  int(s.numbers.Add(1)),
		closed:  make(chan struct{}),
		stdout:  &lockedWriter{w: ch},
		stderr:  &lockedWriter{w: ch.Stderr()},
	}
	defer ch.Close() // may already be closed
	defer c.hangUp()

	for r := range requests {
		hadCommand := c.command != nil
		ok := c.handleRequest(r)
		_ = r.Reply(ok, nil) // the client may have left

		// The client of a framed session sends its requests without waiting for replies. If the
		// terminal fails, the request for the command is already on its way, and must be discarded.
		terminalFailed := r.Type == "pty-req" && !ok
		if terminalFailed && s.Framed && !hadCommand {
			c.abandon()
			ssh.DiscardRequests(requests)
		}

		// handleRequest only sets the command. Start it after the reply, because a short command
		// could otherwise close the channel before the reply is sent.
		if !hadCommand && c.command != nil {
			c.start()
		}
	}
	return nil
}

// handleRequest handles a channel request, and reports whether it succeeded.
func (c *channel) handleRequest(r *ssh.Request) bool {
	switch r.Type {
	case "env":
		var e envRequest
		if ssh.Unmarshal(r.Payload, &e) != nil || !acceptEnv(e.Name) {
			return false
		}
		if len(c.env) == maxClientEnv || c.command != nil {
			return false
		}
		c.env = append(c.env, e.Name+"="+e.Value)
		return true

	case "pty-req":
		var t terminalRequest
		if ssh.Unmarshal(r.Payload, &t) != nil || c.terminal != nil || c.command != nil {
			return false
		}
		if err := c.open(t); err != nil {
			c.notify(err.Error())
			return false
		}
		return true

	case "window-change":
		var s size
		if ssh.Unmarshal(r.Payload, &s) != nil || c.terminal == nil {
			return false
		}
		s = s.bounded()
		if c.terminal.setSize(s) != nil { // the terminal is closed
			return false
		}
		return c.s.record.write(c.terminal.resize, s.String()) == nil

	case sessionwire.PlainShellRequest:
		c.plain = true
		return true

	case "shell":
		return c.trySetCommand(&command{event: "shell", Command: c.shellCommand("")})

	case "exec":
		var e execRequest
		if ssh.Unmarshal(r.Payload, &e) != nil {
			return false
		}
		return c.trySetCommand(&command{event: "exec " + e.Command, line: e.Command, Command: c.shellCommand(e.Command)})

	case "subsystem":
		var n nameRequest
		if ssh.Unmarshal(r.Payload, &n) != nil {
			return false
		}
		if strings.HasPrefix(n.Name, filecopy.SubsystemPrefix) {
			return c.trySetCopy(n.Name)
		}
		if n.Name != "sftp" {
			return false
		}

		server, err := c.s.sftpCommand()
		if err != nil {
			c.notify(err.Error())
			return false
		}
		audit := &files{event: c.s.recordEvent, asked: map[uint32]asked{}, open: map[string]*file{}}
		return c.trySetCommand(&command{event: "sftp", Command: server, files: audit})

	case "signal":
		var n nameRequest
		if ssh.Unmarshal(r.Payload, &n) != nil || !slices.Contains(signalNames, n.Name) {
			return false
		}
		if !c.running() {
			return false
		}
		return c.command.process.Signal(n.Name) == nil

	case "eow@openssh.com": // the client's stdout is closed
		if c.running() {
			closeFiles(c.command.outputs.files[0])
		}
		return true

	case "auth-agent-req@openssh.com":
		socket, err := c.s.agentSocket()
		if err != nil {
			c.notify(err.Error())
			return false
		}
		c.agent = socket
		return true

	case "x11-req":
		c.notify("X11 forwarding is not supported: root on the host could read your keyboard and screen")
	}
	return false
}

// trySetCommand sets the command of a channel that has none.
func (c *channel) trySetCommand(cmd *command) bool {
	if c.command != nil {
		return false
	}
	c.command = cmd
	return true
}

func (c *channel) running() bool { return c.command != nil && c.command.process != nil }

// open opens the terminal that a client asked for.
func (c *channel) open(r terminalRequest) (err error) {
	t := &terminal{term: r.Term}
	s := size{r.Columns, r.Rows, r.Width, r.Height}.bounded()
	t.device, err = c.s.openDevice(s, r.Modes)
	if err != nil {
		return err
	}

	shown := &stream{r: &c.s.record, text: true}
	shown.code, t.resize, err = c.s.record.startTerminal(c.number, t.term, s)
	if err != nil {
		t.close()
		return err
	}

	t.shown = &output{c.s, shown, c.stdout}
	c.terminal = t
	return nil
}

// record receives a copy of a stream, for the recording.
type record interface{ write(b []byte) error }

// output writes to the client. Data is recorded before it is sent.
type output struct {
	s      *session
	record record
	to     io.Writer
}

func (o *output) Write(b []byte) (int, error) {
	o.s.resetIdleTimer()
	if err := o.record.write(b); err != nil {
		o.s.failRecording(err)
		return 0, err
	}
	return o.to.Write(b)
}

// input reads from the client.
type input struct {
	s      *session
	record record // nil: not recorded
	from   io.Reader
}

func (i *input) Read(b []byte) (int, error) {
	n, err := i.from.Read(b)
	i.s.resetIdleTimer()
	if i.record != nil && n > 0 {
		if err := i.record.write(b[:n]); err != nil {
			i.s.failRecording(err)
			return 0, err
		}
	}
	return n, err
}

// stream returns the recorder for stdin, stdout or stderr of a channel without a terminal.
func (c *channel) stream(name string) *stream {
	return &stream{r: &c.s.record, code: fmt.Sprintf("%s.%d", name, c.number)}
}

// notify writes a message from the agent to the user. It ignores errors, since the client may
// have left.
func (c *channel) notify(text string) {
	line := "fleet: " + strings.ReplaceAll(text, "\n", " ")
	if t := c.terminal; t != nil {
		line = "\r\n" + line + "\r\n"
		// Bypass output.Write: a warning must not reset the idle timer, and the user must see why a
		// session ends even if recording has failed.
		_ = t.shown.record.write([]byte(line))
		_, _ = io.WriteString(c.stdout, line)
		return
	}
	_, _ = io.WriteString(c.stderr, line+"\n")
}

// warn writes a text to a terminal, unless it repeats the last one.
func (c *channel) warn(text string) {
	previous := c.warned.Swap(text)
	if previous != text && c.terminal != nil && text != "" {
		c.notify(text)
	}
}

// notifyEnd reports why the session ends, once.
func (c *channel) notifyEnd(cause error) {
	c.endOnce.Do(func() {
		if endingOf(cause) == sessionwire.Killed {
			c.notify("this session was ended: " + cause.Error())
			return
		}
		c.notify("this session has ended: " + cause.Error())
		if isFleetClient(c.s.conn) { // without an exit status, fleet's client would also report a broken connection
			c.sendExit(login.Exit{Code: exitSession})
		}
	})
}
