//go:build linux

package lab

// This file starts the lab's outer namespaces, and runs commands in them. They contain all simulated
// hosts and the bridge between them. world.sh is their init process, so all hosts are killed when it
// exits.

import (
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"syscall"
)

// startOuterNamespaces starts the outer namespaces, and waits until they are ready.
func (l *Lab) startOuterNamespaces() {
	l.t.Helper()
	cmd := l.commandInCgroups(l.groups, "unshare", "--mount", "--net", "--pid", "--fork", "--kill-child", "--propagation", "private",
		"/bin/sh", l.path("world.sh"), l.dir)
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	ended := l.start(cmd)

	l.waitFor("the lab's namespaces", func() bool {
		select {
		case <-ended:
			l.t.Fatalf("lab: world.sh exited: %s", stderr.String())
		default:
		}
		_, err := os.Stat(l.path("ready"))
		return err == nil
	})

	l.world = firstChildPID(cmd.Process.Pid)
	if l.world == 0 {
		l.t.Fatal("lab: cannot find the process of world.sh")
	}
}

// outerNamespaceCommand returns a command that runs in the outer namespaces and the given control groups.
func (l *Lab) outerNamespaceCommand(groups []string, args ...string) *exec.Cmd {
	enter := []string{"nsenter", "-t", strconv.Itoa(l.world), "-m", "-n", "-p", "--"}
	return l.commandInCgroups(groups, append(enter, args...)...)
}

// runInOuterNamespaces runs a command in the outer namespaces, which contain the bridge.
func (l *Lab) runInOuterNamespaces(stdin string, args ...string) {
	l.t.Helper()
	cmd := l.outerNamespaceCommand(l.groups, args...)
	cmd.Stdin = strings.NewReader(stdin)
	if out, err := cmd.CombinedOutput(); err != nil {
		l.t.Fatalf("lab: %s: %v\n%s%s", strings.Join(args, " "), err, stdin, out)
	}
}

// start starts cmd and reaps it in the background. The channel is closed when it exits.
func (l *Lab) start(cmd *exec.Cmd) <-chan struct{} {
	l.t.Helper()
	// Only the test gets Ctrl-C, so that the lab is removed in order.
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	l.check(cmd.Start())
	ended := make(chan struct{})
	l.running.Go(func() {
		defer close(ended)
		_ = cmd.Wait() // the result is in cmd.ProcessState
	})
	return ended
}

// firstChildPID is the first child of a process, or 0.
func firstChildPID(pid int) int {
	b, err := os.ReadFile(fmt.Sprintf("/proc/%d/task/%d/children", pid, pid))
	if err != nil {
		return 0
	}
	for f := range strings.FieldsSeq(string(b)) {
		if n, err := strconv.Atoi(f); err == nil {
			return n
		}
	}
	return 0
}
