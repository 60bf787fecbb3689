//go:build linux || darwin

package process

// A child must be recorded and placed in its cgroup before it runs anything, but Go cannot run code
// between fork and exec. So every child starts as a small shell script that blocks on a pipe, called
// the gate. Writing a line opens the gate, and the shell replaces itself with the real program, which
// keeps its PID. If this process closes the pipe or dies first, the shell exits.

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

// shell runs the gate script. This path exists on every Unix.
const shell = "/bin/sh"

// gateScript returns a script that waits for a line on descriptor 3, sets rlimits and execs
// its arguments. It exits if the pipe is closed instead. The shell sets the limits before the
// program can fork; setting them from outside would require a capability for another user's
// process. With Spec.WaitsAtGate, the script leaves descriptor 3 to the program.
func gateScript(spec *Spec) string {
	var s string
	if !spec.WaitsAtGate {
		s = "read -r _ <&3 || exit 125; exec 3<&-; "
	}
	s += "umask 022; " + ownOOM()

	l := spec.Limits
	if l.OpenFiles > 0 {
		s += fmt.Sprintf("ulimit -n %d || exit 126; ", l.OpenFiles)
	}
	if l.Processes > 0 { // dash uses -p, bash uses -u
		s += fmt.Sprintf("ulimit -u %d 2>/dev/null || ulimit -p %d || exit 126; ", l.Processes, l.Processes)
	}
	if l.NoCore {
		s += "ulimit -c 0 || exit 126; "
	}
	return s + `exec "$@"`
}

// ownOOM returns the shell command that resets the oom_score_adj that children inherit from
// this process. See oomResetCommand.
var ownOOM = sync.OnceValue(func() string {
	b, err := os.ReadFile("/proc/self/oom_score_adj")
	if err != nil {
		return "" // not Linux
	}
	return oomResetCommand(strings.TrimSpace(string(b)))
})

// oomResetCommand returns a command that resets an inherited negative oom_score_adj, so that the OOM
// killer chooses the command before the agent. Raising the score requires no privileges.
func oomResetCommand(own string) string {
	if n, err := strconv.Atoi(own); err != nil || n >= 0 {
		return ""
	}
	return "{ echo 0 >/proc/self/oom_score_adj; } 2>/dev/null; "
}

// gate holds a child before it runs anything.
type gate struct {
	w         *os.File
	opened    bool
	inProgram bool // see Spec.WaitsAtGate
}

func (g *gate) open() error {
	if g.opened {
		return nil
	}
	_, err := g.w.WriteString("\n")
	if g.inProgram && errors.Is(err, syscall.EPIPE) {
		err = nil // the program exited before it reached the gate, and Wait reports how
	}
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

	gateReader, gateWriter, err := os.Pipe()
	if err != nil {
		return nil, fmt.Errorf("pipe for %s: %w", p.spec.Args[0], err)
	}
	defer gateReader.Close()
	g := &gate{w: gateWriter, inProgram: p.spec.WaitsAtGate}

	var credential *syscall.Credential
	if !p.spec.SwitchesUser && p.spec.User != "" {
		credential, err = credentialOf(p.spec.User)
		if err != nil {
			g.shut()
			return nil, err
		}
	}
	if credential != nil {
		// Linux checks the pipe's owner when /dev/stdin, /dev/stdout or /dev/stderr is opened. If this
		// fails, the inherited descriptors still work.
		_ = stdout.Chown(int(credential.Uid), -1)
		_ = stderr.Chown(int(credential.Uid), -1)
		if p.spec.Input != nil {
			_ = p.spec.Stdin.Chown(int(credential.Uid), -1)
		}
	}

	// Keep the child from inheriting this process's descriptors and ignored signals.
	closeOnExec()
	resetIgnoredSignals()

	// An exec.Cmd can be started only once, and fork may need a second attempt.
	command := func() *exec.Cmd {
		return &exec.Cmd{
			Path:       shell,
			Args:       slices.Concat([]string{"sh", "-c", gateScript(&p.spec), "sh"}, p.spec.Args), // the second "sh" is $0
			Dir:        p.spec.Dir,
			Env:        p.spec.environment(),
			Stdin:      reader(p.spec.Stdin),
			Stdout:     stdout,
			Stderr:     stderr,
			ExtraFiles: append([]*os.File{gateReader}, p.spec.Files...),
			// Setsid also creates a process group and detaches from the terminal. Pdeathsig is not used,
			// because it fires when the parent thread exits, not the process.
			SysProcAttr: &syscall.SysProcAttr{Setsid: true, Credential: credential},
		}
	}
	createdInGroup, err := p.fork(command, stdout, stderr)
	if err != nil {
		g.shut()
		return nil, p.explainForkError(err, credential)
	}

	p.id = identify(p.cmd.Process.Pid, p.spec.Mark)

	// A keeper (see keep_linux.go) runs no command until it gets one on stdin. It can therefore start
	// up while it is being moved into its cgroup.
	if p.spec.awaitsOrder {
		_ = g.open() // Start opens the gate again and reports any error
	}
	if p.group != nil {
		// The command has not run yet, so it cannot have forked outside the group. If the move fails,
		// it runs anyway, and its result reports that.
		if err := p.group.place(p.cmd.Process.Pid, createdInGroup, p.spec.Limits); err != nil {
			p.exit.Uncontained = err.Error()
		}
	}
	return g, nil
}

// explainForkError returns the error for a failed start. A permission error does not show whether the
// program or the working directory caused it, so this looks for a directory that the user cannot enter.
func (p *Process) explainForkError(err error, credential *syscall.Credential) error {
	denied := blockingDir(credential, p.spec.Dir)
	if denied != "" && errors.Is(err, os.ErrPermission) {
		return fleet.Errorf(fleet.Denied, "working directory %s: user %s may not enter %s", p.spec.Dir, p.spec.User, denied)
	}
	return startError(p.spec, err)
}

// fork starts p.cmd, and reports whether it was created inside its v2 cgroup.
//
// It tries three methods in order: the forker process, if there is one (see forker_linux.go), a fork
// directly into the cgroup, and a plain fork.
func (p *Process) fork(command func() *exec.Cmd, stdout, stderr *os.File) (createdInGroup bool, err error) {
	p.cmd = command()
	started, err := forkElsewhere(p.cmd, stdout, stderr)
	if err != nil {
		return false, err
	}
	if started {
		return false, nil
	}

	if dir := p.group.directory(); dir != nil {
		defer dir.Close()
		createIn(p.cmd.SysProcAttr, dir)
		if p.cmd.Start() == nil {
			return true, nil
		}
		p.cmd = command() // retry outside the group: the kernel may lack clone3, or an agent removed the group
	}
	return false, p.cmd.Start()
}

// resetIgnoredSignals keeps children from inheriting ignored signals, as set up by nohup or a
// shell's "&". An ignored signal stays ignored across exec, but a caught one is reset.
var resetIgnoredSignals = sync.OnceFunc(func() {
	for _, s := range []os.Signal{syscall.SIGHUP, syscall.SIGINT} { // Go catches the others by itself
		if signal.Ignored(s) {
			signal.Notify(make(chan os.Signal, 1), s) // never read, so this process still ignores the signal
		}
	}
})

// reader converts f to an io.Reader, avoiding a typed nil.
func reader(f *os.File) io.Reader {
	if f == nil {
		return nil
	}
	return f
}

// DiscardRest starts a process that outlives this one, and reads a pipe until its writers close it.
func DiscardRest(pipe *os.File) {
	cmd := exec.Command("/bin/cat") //nolint:noctx // it must outlive the caller
	cmd.Stdin = pipe
	cmd.Dir = "/"
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	if cmd.Start() == nil { // otherwise the writers get SIGPIPE
		go cmd.Wait() //nolint:errcheck // it only reaps the process
	}
}

// outputPipe creates the pipe for one output stream.
func outputPipe() (r, w *os.File, err error) { return os.Pipe() }

// credentialOf returns the credential to run a child as a user, or nil for the current user.
func credentialOf(name string) (*syscall.Credential, error) {
	account, err := LookupUser(name)
	if err != nil {
		return nil, err
	}
	if account.Own {
		return nil, nil
	}

	uid, err := strconv.ParseUint(account.UID, 10, 32)
	if err != nil {
		return nil, fmt.Errorf("run as user %.64q: user ID %w", name, err)
	}
	gid, err := strconv.ParseUint(account.GID, 10, 32)
	if err != nil {
		return nil, fmt.Errorf("run as user %.64q: group ID %w", name, err)
	}
	groups, err := groupsOf(runTool, account.Name, account.GID)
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

// signalGroup signals a process group, which may no longer exist.
func signalGroup(pgid int, s syscall.Signal) {
	// EPERM means that members changed their user. The walk of the process tree signals them again.
	_ = syscall.Kill(-pgid, s)
}
