//go:build linux || darwin

package process

import (
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"

	"fleet/node/fleet"
)

const rootDir = "/"

// shell runs the gate. Every Unix has it there.
const shell = "/bin/sh"

// gateScript waits for a line on descriptor 3, takes its limits and becomes the
// program that its arguments name. It ends when the other side is closed
// instead. The limits are set by the shell, before the program can fork: to set
// them from outside needs a capability when the child is another user's.
func gateScript(l Limits) string {
	s := "read -r _ <&3 || exit 125; exec 3<&-; umask 022; " + ownOOM()
	if l.OpenFiles > 0 {
		s += fmt.Sprintf("ulimit -n %d || exit 126; ", l.OpenFiles)
	}
	if l.Processes > 0 { // dash says -p where bash says -u
		s += fmt.Sprintf("ulimit -u %d 2>/dev/null || ulimit -p %d || exit 126; ", l.Processes, l.Processes)
	}
	if l.NoCore {
		s += "ulimit -c 0 || exit 126; "
	}
	return s + `exec "$@"`
}

// ownOOM is oomReset for this process.
var ownOOM = sync.OnceValue(func() string {
	b, err := os.ReadFile("/proc/self/oom_score_adj")
	if err != nil {
		return "" // not Linux
	}
	return oomReset(strings.TrimSpace(string(b)))
})

// oomReset makes a child as good a victim as any when this process, as a
// service, is one of the last: the kernel hands the score down, and a command
// that takes all memory must go before the agent does. To give up an advantage
// needs no right.
func oomReset(own string) string {
	if n, err := strconv.Atoi(own); err != nil || n >= 0 {
		return ""
	}
	return "{ echo 0 >/proc/self/oom_score_adj; } 2>/dev/null; "
}

// gate holds a child before it runs anything.
type gate struct {
	w      *os.File
	opened bool
}

func (g *gate) open() error {
	if g.opened {
		return nil
	}
	_, err := g.w.WriteString("\n")
	g.opened = err == nil
	g.shut()
	return err
}

func (g *gate) shut() { _ = g.w.Close() }

// spawn starts the child up to its gate.
func (p *Process) spawn() (*gate, error) {
	stdout, err := p.pipe(p.spec.Stdout)
	if err != nil {
		return nil, err
	}
	defer stdout.Close()
	stderr, err := p.pipe(p.spec.Stderr)
	if err != nil {
		return nil, err
	}
	defer stderr.Close()
	held, opener, err := os.Pipe()
	if err != nil {
		return nil, fmt.Errorf("pipe for %s: %w", p.spec.Args[0], err)
	}
	defer held.Close()
	g := &gate{w: opener}

	var credential *syscall.Credential
	if !p.spec.SwitchesUser && p.spec.User != "" {
		credential, err = credentialOf(p.spec.User)
	}
	if err != nil {
		g.shut()
		return nil, err
	}
	if credential != nil {
		// Linux checks the pipe's owner when /dev/stdout or /dev/stderr is opened. If this
		// fails, the inherited descriptors still work.
		_ = stdout.Chown(int(credential.Uid), -1)
		_ = stderr.Chown(int(credential.Uid), -1)
	}
	closeOnExec()
	heedSignals()
	command := func() *exec.Cmd {
		return &exec.Cmd{
			Path:       shell,
			Args:       slices.Concat([]string{"sh", "-c", gateScript(p.spec.Limits), "sh"}, p.spec.Args),
			Dir:        p.spec.Dir,
			Env:        p.spec.environment(),
			Stdin:      reader(p.spec.Stdin),
			Stdout:     stdout,
			Stderr:     stderr,
			ExtraFiles: append([]*os.File{held}, p.spec.Files...),
			// A session of its own also is a process group of its own, and has no
			// terminal that a child could read from or be
			// stopped by. There is no parent-death signal: it would follow the thread,
			// not the process.
			SysProcAttr: &syscall.SysProcAttr{Setsid: true, Credential: credential},
		}
	}
	born, err := p.fork(command, stdout, stderr)
	if err != nil {
		g.shut()
		if closed := closedTo(credential, p.spec.Dir); closed != "" && errors.Is(err, os.ErrPermission) {
			return nil, fleet.Errorf(fleet.Denied, "working directory %s: user %s may not enter %s", p.spec.Dir, p.spec.User, closed)
		}
		return nil, startError(p.spec, err)
	}
	p.id = identify(p.cmd.Process.Pid, p.spec.Mark)
	if p.spec.awaitsOrder {
		_ = g.open() // after an error, Start fails to open it too
	}
	if p.group != nil {
		// Nothing of the command has run yet.
		if err := p.group.place(p.cmd.Process.Pid, born, p.spec.Limits); err != nil {
			p.exit.Uncontained = err.Error()
		}
	}
	return g, nil
}

// fork starts p.cmd, and reports whether it was created inside its group of version 2.
func (p *Process) fork(command func() *exec.Cmd, stdout, stderr *os.File) (born bool, err error) {
	p.cmd = command()
	if done, err := forkElsewhere(p.cmd, stdout, stderr); done || err != nil {
		return false, err
	}
	if dir := p.group.directory(); dir != nil {
		defer dir.Close()
		createIn(p.cmd.SysProcAttr, dir)
		if p.cmd.Start() == nil {
			return true, nil
		}
		p.cmd = command() // a kernel without clone3, or an agent that swept the group away
	}
	return false, p.cmd.Start()
}

// heedSignals makes children heed what whoever started this process made it ignore, as
// nohup and a shell's "&" do: what is ignored is handed down, what is caught is not.
var heedSignals = sync.OnceFunc(func() {
	for _, s := range []os.Signal{syscall.SIGHUP, syscall.SIGINT} { // Go catches the others by itself
		if signal.Ignored(s) {
			signal.Notify(make(chan os.Signal, 1), s) // this process goes on as before
		}
	}
})

// reader is a file as exec.Cmd wants it: a nil one would not be nil.
func reader(f *os.File) io.Reader {
	if f == nil {
		return nil
	}
	return f
}

// outputPipe is the pipe of one output.
func outputPipe() (r, w *os.File, err error) { return os.Pipe() }

// credentialOf is what makes the child run as a user; nil for our own.
func credentialOf(name string) (*syscall.Credential, error) {
	account, err := LookupUser(name)
	if err != nil || account.Own {
		return nil, err
	}
	uid, err := strconv.ParseUint(account.UID, 10, 32)
	if err != nil {
		return nil, fmt.Errorf("run as user %.64q: user ID %w", name, err)
	}
	gid, err := strconv.ParseUint(account.GID, 10, 32)
	if err != nil {
		return nil, fmt.Errorf("run as user %.64q: group ID %w", name, err)
	}
	groups, err := groupsOf(ask, account.Name, account.GID)
	if err != nil {
		return nil, err
	}
	return &syscall.Credential{Uid: uint32(uid), Gid: uint32(gid), Groups: groups}, nil
}

func exitCode(state *os.ProcessState) (code, signal int) {
	if status, ok := state.Sys().(syscall.WaitStatus); ok && status.Signaled() {
		return 128 + int(status.Signal()), int(status.Signal())
	}
	return state.ExitCode(), 0
}

// signalGroup signals a process group. That it is gone is no error.
func signalGroup(pgid int, s syscall.Signal) {
	// EPERM: members that changed their user; the walk over all
	// processes meets them again.
	_ = syscall.Kill(-pgid, s)
}
