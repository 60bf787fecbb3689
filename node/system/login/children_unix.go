//go:build linux || darwin

package login

import (
	"errors"
	"fmt"
	"maps"
	"net"
	"os"
	"os/signal"
	"slices"
	"strings"
	"sync"
	"syscall"

	"golang.org/x/sys/unix"

	"fleet/node/lib/wire"
	"fleet/node/system/fapolicyd"
	"fleet/node/system/process"
)

// pamPrefix is what pam.py puts before the names of PAM's variables.
const pamPrefix = "FLEET_PAM_"

// children are the commands of the login process. The agent opens one connection, a call, for each
// command. It sends signal names on that connection, and receives the command's Exit.
type children struct {
	// mu is held while starting, signaling and reaping. The system can reuse the PID of a reaped
	// command, and a signal must not reach the new process.
	mu    sync.Mutex
	calls map[int]net.Conn // by PID
}

// watchChildren reaps commands and adopted orphans. After SIGTERM or SIGHUP, it calls exit
// once no children remain. Exiting earlier would hide them from the agent, which finds them as
// descendants of this process.
func watchChildren(exit func()) *children {
	c := &children{calls: map[int]net.Conn{}}
	exited := make(chan os.Signal, 1)
	signal.Notify(exited, syscall.SIGCHLD)
	terminated := make(chan os.Signal, 1)
	signal.Notify(terminated, syscall.SIGTERM, syscall.SIGHUP)

	go func() {
		stopping := false
		for {
			anyLeft := c.reap()
			if stopping && !anyLeft {
				break
			}
			select {
			case <-exited:
			case <-terminated:
				stopping = true
			}
		}
		exit()
	}()
	return c
}

// reap reports the exits of commands, and returns whether any child is left.
func (c *children) reap() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	for {
		var status syscall.WaitStatus
		pid, err := syscall.Wait4(-1, &status, syscall.WNOHANG, nil)
		if pid <= 0 {
			return !errors.Is(err, syscall.ECHILD)
		}
		if call := c.calls[pid]; call != nil {
			delete(c.calls, pid)
			e := Exit{Code: status.ExitStatus()}
			if status.Signaled() {
				sig := status.Signal()
				name := strings.TrimPrefix(unix.SignalName(sig), "SIG")
				e = Exit{Code: 128 + int(sig), Signal: name, Core: status.CoreDump()}
			}
			_ = send(call, e) // the agent may have closed the connection
		}
	}
}

// signal signals the process group of a call's command.
func (c *children) signal(call net.Conn, sig syscall.Signal) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for pid, owner := range c.calls {
		if owner == call {
			_ = syscall.Kill(-pid, sig) // it may be exiting
		}
	}
}

// run starts a command and passes on signals until the agent closes the call.
func (c *children) run(call net.Conn, cmd *Command, files []*os.File) error {
	// The agent sends the standard streams and, with HangUp, the input. Fewer files arrive if this
	// process has run out of descriptors, so a missing one is reported as EMFILE.
	stdio := files[:min(len(files), len(cmd.Stdio))]
	input := files[len(stdio):] // the caller closes it
	if cmd.HangUp && len(input) == 0 {
		return syscall.EMFILE
	}
	if err := c.start(call, cmd, stdio); err != nil {
		return err
	}

	var name string
	for wire.ReadMessage(call, maxReply, &name) == nil {
		if name == endOfInput {
			closeAll(input)
		} else {
			c.signal(call, unix.SignalNum("SIG"+name))
		}
	}
	if cmd.HangUp {
		c.signal(call, syscall.SIGHUP)
	}
	return nil
}

func (c *children) start(call net.Conn, cmd *Command, stdio []*os.File) (err error) {
	defer closeAll(stdio)
	if len(stdio) != len(cmd.Stdio) {
		return syscall.EMFILE
	}
	if cmd.Path == "" {
		cmd.Path, err = executable()
		if err != nil {
			return err
		}
	}
	if err := unix.Access(cmd.Home+"/.", unix.X_OK); err != nil {
		reason := err.Error()
		fmt.Fprintf(stdio[2], "Could not chdir to home directory %s: %s\n", cmd.Home, strings.ToUpper(reason[:1])+reason[1:])
		cmd.Home = "/"
	}

	// Hold the lock until the reply is sent, so that reap cannot report the exit first.
	c.mu.Lock()
	defer c.mu.Unlock()
	pid, err := syscall.ForkExec(cmd.Path, cmd.Args, &syscall.ProcAttr{
		Dir:   cmd.Home,
		Env:   environment(cmd),
		Files: []uintptr{stdio[0].Fd(), stdio[1].Fd(), stdio[2].Fd()},
		Sys:   &syscall.SysProcAttr{Setsid: true, Setctty: cmd.Terminal},
	})
	if errors.Is(err, unix.EPERM) && (fapolicyd.Host{}).Installed() {
		return fmt.Errorf("start %s: %w; fapolicyd may have blocked it: run fleet doctor on the host", cmd.Path, err)
	}
	if err != nil {
		return fmt.Errorf("start %s: %w", cmd.Path, err)
	}
	c.calls[pid] = call
	return send(call, reply{})
}

// environment returns a command's variables. Of several with one name, the last source wins.
func environment(cmd *Command) []string {
	entries := map[string]string{}
	mark := process.MarkVariable + "=" + os.Getenv(process.MarkVariable)
	for _, entry := range slices.Concat(cmd.Defaults, os.Environ(), cmd.Env, []string{mark}) {
		entry = strings.TrimPrefix(entry, pamPrefix)
		name, _, _ := strings.Cut(entry, "=")
		entries[name] = entry
	}
	for _, name := range []string{"PWD", "OLDPWD", "SHLVL", "_"} { // set by the shell that started this process
		delete(entries, name)
	}
	return slices.Sorted(maps.Values(entries))
}
