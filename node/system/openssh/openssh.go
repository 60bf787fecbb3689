// Package openssh reaches hosts with the system's ssh client, so that the user's configuration,
// jump hosts, agent and known hosts apply.
//
// Forwardings are the exception. A host may be compromised, and the user's agent can hold an
// operator key or the root key, so nothing is forwarded unless the Destination allows it.
package openssh

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"slices"
	"strings"
	"time"
)

// outputDelay is how long to keep reading after ssh has exited. A ProxyCommand or a shared
// connection can hold its output open for much longer.
const outputDelay = time.Second

// ssh uses the first value that it gets for an option. A Destination's arguments go between these
// two lists, so they can override only the second.
var (
	requiredArgs = []string{
		"-oRemoteCommand=none", "-oClearAllForwardings=yes", "-oLogLevel=ERROR",

		// A shared connection keeps the forwardings that it started with, so none is left behind.
		// One that the user has opened is still used: it may be the only login without a prompt.
		"-oControlMaster=no", "-oControlPersist=no",
	}

	defaultArgs = []string{"-oConnectTimeout=20", "-oServerAliveInterval=15"}
)

// A Destination describes how to log in to a host.
type Destination struct {
	Host    string   // a name, an address, or an alias from the ssh configuration
	Args    []string // options for ssh
	Program string   // the client; empty selects the ssh in PATH

	Password Password // optional

	ForwardAgent     bool // let the host use the user's agent
	DelegateKerberos bool // give the host the user's Kerberos tickets
}

// finalFlags returns the flags that must follow d.Args. Unlike with options, the last flag wins, and
// it also overrides the option with the same meaning.
func (d Destination) finalFlags() []string {
	agent := "-a"
	if d.ForwardAgent {
		agent = "-A"
	}
	kerberos := "-k"
	if d.DelegateKerberos {
		kerberos = "-K"
	}

	const noX11 = "-x"
	const noTerminal = "-T" // it would echo and alter the input
	return []string{agent, kerberos, noX11, noTerminal}
}

// promptArgs returns the options that keep ssh from prompting on the terminal, which many ssh
// processes cannot share. With a password, an askpass program gets the prompts.
func (d Destination) promptArgs() []string {
	if d.Password.Text == "" {
		return []string{"-oBatchMode=yes"}
	}
	return []string{"-oBatchMode=no", "-oNumberOfPasswordPrompts=1"}
}

// command returns an ssh process that is killed when ctx ends.
func (d Destination) command(ctx context.Context, remoteCommand ...string) *exec.Cmd {
	program := d.Program
	if program == "" {
		program = "ssh"
	}

	args := slices.Concat(requiredArgs, d.Args, d.promptArgs(), defaultArgs, d.finalFlags(), []string{"--", d.Host}, remoteCommand)
	cmd := exec.CommandContext(ctx, program, args...)
	cmd.WaitDelay = outputDelay
	return cmd
}

// Dial connects from the host to a TCP address. It does not wait for ssh, so a failure to
// connect appears as the end of the stream.
func (d Destination) Dial(ctx context.Context, _, address string) (net.Conn, error) {
	// As with net.Dialer, the connection outlives ctx.
	ctx, kill := context.WithCancel(context.WithoutCancel(ctx))

	d.Args = slices.Concat(d.Args, []string{"-W", address})
	d.ForwardAgent = false // a tunnel runs no sudo
	cmd := d.command(ctx)
	callerEnd, sshEnd := net.Pipe()
	cmd.Stdout = sshEnd
	stdin, prompts, err := d.start(cmd)
	if err != nil {
		kill()
		return nil, err
	}

	go func() {
		_, _ = io.Copy(stdin, sshEnd) // an error means that one side has closed
		kill()
	}()
	go func() {
		_ = cmd.Wait() // the caller sees the end of the stream
		prompts.close()
		sshEnd.Close()
	}()
	return callerEnd, nil
}

// start starts ssh. The caller must close prompts, which is nil if there is no password.
func (d Destination) start(cmd *exec.Cmd) (stdin io.WriteCloser, prompts *passwordServer, err error) {
	if strings.ContainsAny(d.Password.Text, "\r\n") {
		return nil, nil, errors.New("the ssh password has more than one line")
	}
	if d.Password.Text != "" {
		prompts, err = listenForPrompts(d.Password.Text)
		if err != nil {
			return nil, nil, err
		}
		cmd.Env = append(os.Environ(), prompts.environment(d.Password.Askpass)...)
	}

	stdin, err = cmd.StdinPipe()
	if err == nil {
		err = cmd.Start()
	}
	if err != nil {
		prompts.close()
		return nil, nil, fmt.Errorf("start the ssh client: %w", err)
	}

	if prompts != nil {
		go prompts.serve(cmd.Process.Pid)
	}
	return stdin, prompts, nil
}

// HostName returns the name or address of an alias in the user's ssh configuration. It
// returns the alias itself if there is no such entry, or no ssh.
func HostName(ctx context.Context, alias string) string {
	settings, _ := exec.CommandContext(ctx, "ssh", "-G", "--", alias).Output() // prints them without connecting
	for line := range strings.Lines(string(settings)) {
		if name, found := strings.CutPrefix(line, "hostname "); found {
			return strings.TrimSpace(name)
		}
	}
	return alias
}
