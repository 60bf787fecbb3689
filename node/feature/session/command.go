package session

// This file runs the command of one SSH channel, either on a terminal or on three pipes. Once it has
// started, copyInput feeds it, command.outputs copies its output, and closeAfterExit reports its exit.
//
// The agent is not the command's parent. It asks the session's login process (c.s.login), which runs
// as the user's account, to start the command and to report how it exited.

import (
	"cmp"
	"context"
	"errors"
	"io"
	"os"
	"slices"
	"time"

	"golang.org/x/crypto/ssh"

	"fleet/node/protocol/sessionwire"
	"fleet/node/protocol/sshframes"
	"fleet/node/system/login"
	"fleet/node/system/process"
)

// What the server sends when a command exits (RFC 4254, 6.10).
type (
	exitStatus struct{ Status uint32 }
	exitSignal struct {
		Name              string
		Core              bool
		Message, Language string
	}
)

// signalNames are the signals that SSH has names for.
var signalNames = []string{"ABRT", "ALRM", "FPE", "HUP", "ILL", "INT", "KILL", "PIPE", "QUIT", "SEGV", "TERM", "USR1", "USR2"}

// exitSession is the exit status of a command that could not be started or was hung up.
const exitSession = 255

// command is the shell, command or SFTP server of a channel.
type command struct {
	login.Command
	event string // its line in the session's record
	line  string // the command line of an exec request
	files *files // watches SFTP; nil otherwise

	process *login.Process
	stdin   *os.File
	outputs outputs
}

// start starts the channel's command. If it cannot, it closes the channel.
func (c *channel) start() {
	for _, notice := range c.s.takeNotices() {
		c.notify(notice)
	}

	if err := c.spawn(); err != nil {
		c.notify(err.Error())
		c.abandon()
		return
	}

	c.s.mu.Lock()
	c.s.channels[c] = struct{}{}
	c.s.mu.Unlock()

	c.s.busy.Go(c.copyInput)
	c.s.busy.Go(c.closeAfterExit)
}

// abandon closes a channel whose command cannot start.
func (c *channel) abandon() {
	c.s.setResult(Result{Ending: sessionwire.Closed, Code: exitSession})
	c.sendExit(login.Exit{Code: exitSession})
	_ = c.Close() // the client may have left
}

// spawn starts the command's process, and the copying of its output.
func (c *channel) spawn() error {
	cmd := c.command
	if err := c.s.recordEvent(cmd.event); err != nil {
		return err
	}
	if cmd.line != "" && c.s.Command != nil {
		c.s.Command(cmd.line)
	}

	cmd.Home = cmp.Or(c.s.Account.Home, "/")
	cmd.Defaults = defaultEnvironment()
	cmd.Env = c.environment()

	// The output would never reach EOF if the agent kept the command's ends open.
	defer func() { closeFiles(cmd.Stdio[:]...) }()
	if c.terminal != nil {
		return c.spawnOnTerminal()
	}
	return c.spawnOnPipes()
}

func (c *channel) spawnOnTerminal() (err error) {
	cmd := c.command
	keyboard, screen := c.terminal.attach(&cmd.Command)
	cmd.process, err = c.s.login.Start(c.s.ctx, cmd.Command)
	if err != nil {
		closeFiles(keyboard, screen)
		return err
	}

	cmd.stdin = keyboard
	cmd.outputs.copy(c.terminal.shown, screen)
	return nil
}

func (c *channel) spawnOnPipes() (err error) {
	cmd := c.command
	var ours [3]*os.File // the agent's ends of stdin, stdout and stderr
	for i := range ours {
		ours[i], cmd.Stdio[i], err = os.Pipe()
		if err != nil {
			closeFiles(ours[:]...)
			return err
		}
		// Make the account own the pipe, so that the command can open /dev/stderr. The error is
		// ignored because only Linux supports this.
		_ = chownTerminal(ours[i], c.s.Account)
	}

	// Stdin flows the other way: the agent has the writing end.
	ours[0], cmd.Stdio[0] = cmd.Stdio[0], ours[0]
	cmd.Input = ours[0]
	cmd.HangUp = isFleetClient(c.s.conn) // Ctrl-C stops a fleet exec

	cmd.process, err = c.s.login.Start(c.s.ctx, cmd.Command)
	if err != nil {
		closeFiles(ours[:]...)
		return err
	}

	cmd.stdin = ours[0]
	stdout := &output{c.s, c.stream("stdout"), c.stdout}
	if cmd.files != nil {
		stdout.record = &packets{see: cmd.files.handleServerPacket}
	}
	cmd.outputs.copy(stdout, ours[1])
	cmd.outputs.copy(&output{c.s, c.stream("stderr"), c.stderr}, ours[2])
	return nil
}

// copyInput passes the client's input to the command.
func (c *channel) copyInput() {
	cmd := c.command
	from := &input{s: c.s, from: c}
	if c.terminal == nil { // a terminal has no end of input, and keystrokes are not recorded
		defer cmd.stdin.Close()
		from.record = c.stream("stdin")
		if cmd.files != nil {
			from.record = &packets{see: cmd.files.handleClientPacket}
		}
	}

	_, err := io.Copy(cmd.stdin, from) // a command may stop reading

	// With HangUp, the login process also holds stdin open, so that the command cannot mistake a
	// disconnect for the end of its input. Release that copy only if the input really has ended.
	if cmd.HangUp && err == nil && c.isOpen() {
		cmd.process.EndInput()
	}
}

// isOpen tells the end of the client's input from a disconnect, because both read as io.EOF.
func (c *channel) isOpen() bool {
	if open, framed := sshframes.IsOpen(c.Channel); framed {
		return open
	}

	// Any reply to a request, even a refusal, shows that the client is still there.
	const wantReply = true
	_, err := c.SendRequest("keepalive@openssh.com", wantReply, nil)
	return err == nil
}

// closeAfterExit closes the channel once the command has exited and its output has been sent.
func (c *channel) closeAfterExit() {
	cmd := c.command
	drained := make(chan struct{})
	go func() {
		defer close(drained)
		c.awaitOutput()
	}()

	exit, err := cmd.process.Wait()
	if err != nil {
		// The exit is unknown, because the client hung up or the login process died. In the second
		// case, Serve reports that and then closes the channel.
		const noExitCode = -1
		<-c.closed
		c.s.setResult(Result{Ending: sessionwire.Disconnected, Code: noExitCode})
	} else {
		c.s.setResult(Result{Ending: sessionwire.Closed, Code: exit.Code, Signal: exit.Signal})
		c.limitOutput(drained)
	}

	<-drained
	if cmd.files != nil {
		err = errors.Join(err, cmd.files.reportUnfinished())
	}

	c.s.mu.Lock()
	delete(c.s.channels, c)
	c.s.mu.Unlock()

	c.reportOutcome(exit, err)

	// EOF comes last: a client may answer it by closing the channel, after which the
	// SSH library cannot send the exit status.
	c.closeWrite()
	_ = c.Close() // the client may have left
}

// awaitOutput waits until the output has been copied, and warns if that of a pipe was cut off.
func (c *channel) awaitOutput() {
	wasCutOff := c.command.outputs.wait()
	if wasCutOff && c.terminal == nil {
		for _, pipe := range c.command.outputs.files {
			process.DiscardRest(pipe) // so that the background process survives its next write
		}

		const cut = "output may be incomplete: the command has exited, but a background process still has its output open"
		c.notify(cut)
		_ = c.s.recordEvent(cut) // a failure ends the session
	}
}

// reportOutcome tells the client how its command ended. err is set if the exit is unknown, or if
// unfinished file transfers could not be recorded.
func (c *channel) reportOutcome(exit login.Exit, err error) {
	cause := context.Cause(c.s.over) // nil unless the host has ended the session
	killed := cause != nil && endingOf(cause) == sessionwire.Killed

	// If the session failed, output may have been withheld because it could not be recorded. The
	// client must not see a successful exit.
	if cause != nil && !killed {
		c.notifyEnd(cause)
		return
	}
	if err != nil {
		return
	}

	// A killed command can catch the signal and exit with 0, which must not look like success.
	if killed && exit.Code == 0 {
		exit.Code = exitSession
	}
	c.sendExit(exit)
}

// limitOutput limits the wait for background processes that keep the output open after the
// command has exited. drained is closed when the output ends.
func (c *channel) limitOutput(drained <-chan struct{}) {
	cmd := c.command
	if c.terminal != nil {
		c.terminal.drain(&cmd.outputs, drained)
		return
	}

	closeFiles(cmd.stdin)
	if isFleetClient(c.s.conn) { // other clients wait for EOF, as with sshd
		cmd.process.EndInput()
		cmd.outputs.limit(drained, execSilence, execDrain)
	}
}

// sendExit reports an exit. Errors mean that the client has left.
func (c *channel) sendExit(e login.Exit) {
	const wantReply = false
	if e.Signal != "" {
		if !slices.Contains(signalNames, e.Signal) {
			e.Signal = "SIG@openssh.com" // OpenSSH's name for any other signal
		}
		_, _ = c.SendRequest("exit-signal", wantReply, ssh.Marshal(exitSignal{Name: e.Signal, Core: e.Core}))
	}
	if e.Signal == "" || isFleetClient(c.s.conn) { // fleet exec exits with 128 + the signal
		_, _ = c.SendRequest("exit-status", wantReply, ssh.Marshal(exitStatus{uint32(e.Code)}))
	}
}

// hangUp lets go of the command when its channel is closed. As with sshd, the kernel
// sends SIGHUP if there is a terminal; otherwise only the pipes are closed, unless
// Command.HangUp is set.
func (c *channel) hangUp() {
	close(c.closed)
	if cmd := c.command; cmd != nil && cmd.process != nil {
		cmd.process.Release()
		_ = cmd.stdin.SetWriteDeadline(time.Now().Add(flushTimeout)) // may be closed
		closeFiles(cmd.outputs.files...)
	}
	if t := c.terminal; t != nil {
		t.close()
	}
}

func closeFiles(files ...*os.File) {
	for _, f := range files {
		_ = f.Close() // may be nil, or closed already
	}
}
