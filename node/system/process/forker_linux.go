package process

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"sync/atomic"
	"syscall"

	"fleet/node/lib/wire"
)

// A fork copies every descriptor and the exec closes them again. With hundreds of hosts
// in one process, that costs more than the command. The forker is a helper process with
// few descriptors that forks with CLONE_PARENT: the children still belong to this
// process, and are gated, contained and reaped like any other.
//
// The gate is a pipe. Every child starts as a shell that waits on it, and runs its command
// only after this process has recorded the child.
//
// Each request is one message on the forker's stdin, a Unix socket: a forkRequest with
// forkFiles descriptors attached. The forker writes the child's PID to the last of them.

const (
	// forkerArgument, passed to KeeperCommand instead of a directory, runs the process as the forker.
	forkerArgument = "forker"

	maxForkRequest = 64 << 10
	forkFiles      = 4 // stdout, stderr, the gate, and a pipe for the child's PID
)

// forker is the connection to the forker; nil if there is none.
var forker atomic.Pointer[net.UnixConn]

type forkRequest struct {
	Args, Env []string
	Dir       string
}

// UseForker makes the cost of starting a child independent of this process's open files,
// until stop is called. The program must handle KeeperCommand.
func UseForker() (stop func(), err error) {
	pair, err := syscall.Socketpair(syscall.AF_UNIX, syscall.SOCK_SEQPACKET|syscall.SOCK_CLOEXEC, 0)
	if err != nil {
		return nil, fmt.Errorf("start the forker: %w", err)
	}
	ours := os.NewFile(uintptr(pair[0]), "forker")
	theirs := os.NewFile(uintptr(pair[1]), "forker")
	defer ours.Close()
	conn, err := net.FileConn(ours)
	if err != nil {
		return nil, errors.Join(err, theirs.Close())
	}

	p, err := Start(context.Background(), Spec{Args: []string{ownBinary(), KeeperCommand, forkerArgument}, Stdin: theirs})
	if err != nil {
		return nil, errors.Join(err, conn.Close())
	}
	forker.Store(conn.(*net.UnixConn))
	return func() {
		forker.Store(nil)
		_ = conn.Close() // the forker exits at the end of its input
		p.Wait()
	}, nil
}

// forkElsewhere has the forker start the gate's shell, and sets cmd.Process. If it returns
// false and no error, nothing was started and the caller must fork.
func forkElsewhere(cmd *exec.Cmd, stdout, stderr *os.File) (started bool, _ error) {
	conn := forker.Load()
	if conn == nil {
		return false, nil
	}
	// A request carries no input, no extra file other than the gate, and no user.
	if cmd.Stdin != nil || len(cmd.ExtraFiles) != 1 || cmd.SysProcAttr.Credential != nil {
		return false, nil
	}
	request := wire.MustMarshal(&forkRequest{Args: cmd.Args, Env: cmd.Env, Dir: cmd.Dir})
	if len(request) > maxForkRequest {
		return false, nil
	}

	reply, replyWriter, err := os.Pipe()
	if err != nil {
		return false, err
	}
	defer reply.Close()

	gatePipe := cmd.ExtraFiles[0]
	rights := syscall.UnixRights(int(stdout.Fd()), int(stderr.Fd()), int(gatePipe.Fd()), int(replyWriter.Fd()))
	_, _, err = conn.WriteMsgUnix(request, rights, nil)
	_ = replyWriter.Close() // the forker has its own copy
	if err != nil {
		return false, nil //nolint:nilerr // the forker has exited
	}

	var pid int32
	if err := binary.Read(reply, binary.NativeEndian, &pid); err != nil {
		// Do not fall back to a local fork: the forker may already have started a child, and two
		// children must not share a gate.
		return false, fmt.Errorf("no reply from the forker: %w", err)
	}
	if pid == 0 { // the forker's own fork failed
		return false, nil
	}
	cmd.Process, err = os.FindProcess(int(pid))
	return err == nil, err
}

// serveForks is the forker. It returns when its parent closes the connection.
func serveForks() error {
	null, err := openKernelFile(os.DevNull, syscall.O_RDONLY)
	if err != nil {
		return err
	}

	b := make([]byte, maxForkRequest)
	control := make([]byte, syscall.CmsgSpace(4*forkFiles)) // a descriptor takes 4 bytes
	for {
		n, controlLen, _, _, err := syscall.Recvmsg(syscall.Stdin, b, control, syscall.MSG_CMSG_CLOEXEC)
		if errors.Is(err, syscall.EINTR) {
			continue
		}
		if err != nil {
			return err
		}
		if n == 0 { // the parent closed the connection
			return nil
		}

		messages, err := syscall.ParseSocketControlMessage(control[:controlLen])
		if err != nil || len(messages) != 1 {
			return errors.Join(io.ErrUnexpectedEOF, err)
		}
		fds, err := syscall.ParseUnixRights(&messages[0])
		if err != nil || len(fds) != forkFiles {
			return errors.Join(io.ErrUnexpectedEOF, err)
		}
		var r forkRequest
		if err := wire.Unmarshal(b[:n], &r); err != nil {
			return err
		}
		r.fork(null, fds)
	}
}

// fork starts the requested child and replies with its PID. fds are the forkFiles descriptors that
// came with the request, which fork closes.
func (r forkRequest) fork(stdin int, fds []int) {
	stdout, stderr, gatePipe, replyPipe := fds[0], fds[1], fds[2], fds[3]

	// On failure, send PID 0. The parent then forks the child itself and reports any error.
	pid, _ := syscall.ForkExec(shell, r.Args, &syscall.ProcAttr{
		Dir:   r.Dir,
		Env:   r.Env,
		Files: []uintptr{uintptr(stdin), uintptr(stdout), uintptr(stderr), uintptr(gatePipe)},
		Sys:   &syscall.SysProcAttr{Setsid: true, Cloneflags: syscall.CLONE_PARENT},
	})
	reply := binary.NativeEndian.AppendUint32(nil, uint32(pid))
	_, _ = syscall.Write(replyPipe, reply) // if the parent has died, the child exits without running the command

	for _, fd := range fds {
		_ = syscall.Close(fd) // the child has its own copy
	}
}
