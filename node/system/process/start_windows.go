package process

// This file starts a child process on Windows. The child must not run before it has been recorded and
// put into a job object, through which Windows limits and kills a tree of processes. So spawn creates
// it suspended and returns a "gate". The caller opens the gate to let the child run, or shuts it to give up.

import (
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"syscall"
	"time"
	"unsafe"

	"golang.org/x/sys/windows"
)

const rootDir = `C:\`

// gate is the child's only thread: it was made suspended and has run nothing,
// not even the loader.
type gate struct{ thread windows.Handle }

func (g gate) open() error {
	_, err := windows.ResumeThread(g.thread)
	g.shut()
	return err
}

// shut closes the thread handle, which fails only if the handle is invalid.
func (g gate) shut() { _ = windows.CloseHandle(g.thread) }

// spawn creates the child suspended, and assigns it to its job. If this process dies between
// the two steps, the child stays suspended forever.
func (p *Process) spawn() (gate, error) {
	if _, err := LookupUser(p.spec.User); err != nil {
		return gate{}, err
	}

	stdout, err := p.pipe(p.spec.Stdout)
	if err != nil {
		return gate{}, err
	}
	defer stdout.Close()
	stderr, err := p.pipe(p.spec.Stderr)
	if err != nil {
		return gate{}, err
	}
	defer stderr.Close()

	p.cmd = &exec.Cmd{
		Path:   p.spec.Args[0],
		Args:   p.spec.Args,
		Dir:    p.spec.Dir,
		Env:    p.spec.environment(),
		Stdout: stdout,
		Stderr: stderr,
		SysProcAttr: &syscall.SysProcAttr{
			// Do not share the console, whose Ctrl-C would reach the child.
			CreationFlags: windows.CREATE_SUSPENDED | windows.CREATE_NO_WINDOW,
			CmdLine:       p.spec.CommandLine,
		},
	}
	if p.spec.Stdin != nil { // a nil file in an interface would not be nil
		p.cmd.Stdin = p.spec.Stdin
	}
	if err := p.create(); err != nil {
		return gate{}, startError(p.spec, err)
	}

	p.id = identify(p.cmd.Process.Pid, p.spec.Mark)
	p.assignToJob()

	g, err := p.findGate()
	if err != nil {
		_ = p.cmd.Process.Kill() // still suspended; report the original error
		_ = p.cmd.Wait()
		return gate{}, fmt.Errorf("start %s: %w", p.spec.Args[0], err)
	}
	return g, nil
}

// assignToJob puts the child into its job object, p.group. If that fails, it closes the job and records
// the reason in p.exit.Uncontained. findGate then decides whether the child may run without a job.
func (p *Process) assignToJob() {
	if p.group == nil {
		return
	}
	if err := p.group.place(p.cmd.Process.Pid); err != nil {
		p.exit.Uncontained = err.Error()
		p.group.leave()
		p.group = nil
	}
}

// findGate returns the gate of the suspended child, or an error if the child must not run.
func (p *Process) findGate() (gate, error) {
	thread, err := threadOf(p.cmd.Process.Pid)
	if err != nil {
		return gate{}, err
	}

	g := gate{thread: thread}
	if p.spec.Attached != nil && p.exit.Uncontained != "" {
		// Without a job object, the child could outlive its session.
		g.shut()
		return gate{}, errors.New(p.exit.Uncontained)
	}
	return g, nil
}

// create starts p.cmd with the options that only Windows has.
func (p *Process) create() error {
	if p.spec.AccountEnv {
		env, err := accountEnvironment()
		if err != nil {
			return fmt.Errorf("read the account's environment: %w", err)
		}
		p.cmd.Env = append(env, p.cmd.Env...) // the last value of a name wins
	}

	if a := p.spec.Attached; a != nil {
		p.cmd.SysProcAttr.CmdLine = a.Line
		p.cmd.Env = append(p.cmd.Env, a.Env...)
		if a.Console != nil {
			return a.Console.start(p.cmd)
		}
		p.cmd.Stdin, p.cmd.Stdout, p.cmd.Stderr = a.Stdio[0], a.Stdio[1], a.Stdio[2]
	}
	return p.cmd.Start()
}

// accountEnvironment is what a new logon would get, without this process's variables.
func accountEnvironment() ([]string, error) {
	var token windows.Token
	const access = windows.TOKEN_QUERY | windows.TOKEN_DUPLICATE | windows.TOKEN_IMPERSONATE
	if err := windows.OpenProcessToken(windows.CurrentProcess(), access, &token); err != nil {
		return nil, err
	}
	defer token.Close()

	const inheritVariables = false
	return token.Environ(inheritVariables)
}

// threadOf opens the first thread of a process. exec.Cmd has closed the handle
// that CreateProcess gave.
func threadOf(pid int) (windows.Handle, error) {
	threads, err := windows.CreateToolhelp32Snapshot(windows.TH32CS_SNAPTHREAD, 0)
	if err != nil {
		return 0, fmt.Errorf("list threads: %w", err)
	}
	defer func() { _ = windows.CloseHandle(threads) }()

	entry := windows.ThreadEntry32{Size: uint32(unsafe.Sizeof(windows.ThreadEntry32{}))}
	err = windows.Thread32First(threads, &entry)
	for err == nil && entry.OwnerProcessID != uint32(pid) {
		err = windows.Thread32Next(threads, &entry)
	}
	if err != nil { // the end of the list is also an error
		return 0, fmt.Errorf("find the thread of process %d: %w", pid, err)
	}

	const inheritHandle = false
	thread, err := windows.OpenThread(windows.THREAD_SUSPEND_RESUME, inheritHandle, entry.ThreadID)
	if err != nil {
		return 0, fmt.Errorf("open the thread of process %d: %w", pid, err)
	}
	return thread, nil
}

// killTree ends the job. There is no SIGTERM here: a service has no console
// from which Ctrl-Break could reach the child.
func (p *Process) killTree(ended <-chan struct{}) (survivors int) {
	if p.group != nil {
		survivors = p.group.terminate()
	} else {
		_ = p.cmd.Process.Kill() // it may have exited; survivors are counted below
	}
	select {
	case <-ended:
		return survivors
	case <-time.After(killTimeout):
		return max(1, survivors)
	}
}

func exitCode(state *os.ProcessState) (code, signal int) { return state.ExitCode(), 0 }

// DiscardRest does nothing, because Windows has no SIGPIPE.
func DiscardRest(*os.File) {}

// outputPipe is like os.Pipe, but its read end supports deadlines. A read from an anonymous
// pipe cannot be interrupted, so a grandchild could block it forever. Only SYSTEM,
// Administrators and the owner can open the pipe.
func outputPipe() (r, w *os.File, err error) {
	name, err := windows.UTF16PtrFromString(`\\.\pipe\fleet-output-` + rand.Text())
	if err != nil {
		return nil, nil, err
	}
	sd, err := windows.SecurityDescriptorFromString("D:P(A;;GA;;;SY)(A;;GA;;;BA)(A;;GA;;;OW)")
	if err != nil {
		return nil, nil, err
	}
	sa := &windows.SecurityAttributes{Length: uint32(unsafe.Sizeof(windows.SecurityAttributes{})), SecurityDescriptor: sd}

	const (
		openMode       = windows.PIPE_ACCESS_INBOUND | windows.FILE_FLAG_OVERLAPPED | windows.FILE_FLAG_FIRST_PIPE_INSTANCE
		pipeMode       = windows.PIPE_TYPE_BYTE | windows.PIPE_REJECT_REMOTE_CLIENTS
		maxInstances   = 1
		outboundSize   = 0
		defaultTimeout = 0
	)
	reading, err := windows.CreateNamedPipe(name, openMode, pipeMode, maxInstances, outboundSize, pumpSize, defaultTimeout, sa)
	if err != nil {
		return nil, nil, err
	}

	// A child needs FILE_READ_ATTRIBUTES to query the pipe.
	const access = windows.GENERIC_WRITE | windows.FILE_READ_ATTRIBUTES
	const noSharing, noTemplate = 0, 0
	writing, err := windows.CreateFile(name, access, noSharing, nil, windows.OPEN_EXISTING, windows.FILE_ATTRIBUTE_NORMAL, noTemplate)
	if err != nil {
		_ = windows.CloseHandle(reading) // report the original error
		return nil, nil, err
	}
	return os.NewFile(uintptr(reading), "output"), os.NewFile(uintptr(writing), "output"), nil
}
