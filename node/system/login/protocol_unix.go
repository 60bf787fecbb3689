//go:build linux || darwin

package login

import (
	"errors"
	"net"
	"os"
	"runtime"
	"syscall"

	"fleet/node/lib/wire"
)

// The login process's standard input is a control socket, to which it writes one byte
// when it is ready. For each call the agent sends it a new socket, along with the
// command's standard streams and Input. That socket carries a request and a reply, followed by:
//
//	Command  signal names and endOfInput from the agent, and an Exit from the login process
//	dial     the connection
//	Listen   the listener; its socket file is removed when the agent closes the call
//
// Both ends are the same binary, so the protocol has no versions.
type (
	request struct {
		Command          *Command
		Listen           bool
		Network, Address string
	}
	reply struct{ Error string }
)

const (
	maxRequest = 16 << 20
	maxReply   = 8 << 10
	maxFiles   = 5 // in one message

	endOfInput = "EOF"
)

func send(conn net.Conn, v any) error { return wire.WriteFrame(conn, wire.MustMarshal(v)) }

// sendFiles passes descriptors, which it puts in blocking mode.
func sendFiles(conn *net.UnixConn, files ...*os.File) error {
	defer runtime.KeepAlive(files)
	var fds []int
	for _, f := range files {
		fds = append(fds, int(f.Fd()))
	}
	_, _, err := conn.WriteMsgUnix([]byte{0}, syscall.UnixRights(fds...), nil)
	return err
}

var errNoFiles = errors.New("no file descriptor was received")

// receiveFiles returns at least one file, or an error.
func receiveFiles(conn *net.UnixConn) (files []*os.File, err error) {
	control := make([]byte, syscall.CmsgSpace(4*maxFiles))
	_, n, _, _, err := conn.ReadMsgUnix(make([]byte, 1), control)
	if err != nil {
		return nil, err
	}
	messages, err := syscall.ParseSocketControlMessage(control[:n])
	if err != nil || len(messages) == 0 {
		return nil, errNoFiles
	}
	fds, err := syscall.ParseUnixRights(&messages[0])
	if err != nil || len(fds) == 0 {
		return nil, errNoFiles
	}
	for _, fd := range fds {
		files = append(files, os.NewFile(uintptr(fd), "received"))
	}
	return files, nil
}

func socketPair() (ours *net.UnixConn, theirs *os.File, err error) {
	syscall.ForkLock.RLock() // no child may inherit them, and macOS has no SOCK_CLOEXEC
	pair, err := syscall.Socketpair(syscall.AF_UNIX, syscall.SOCK_STREAM, 0)
	if err == nil {
		syscall.CloseOnExec(pair[0])
		syscall.CloseOnExec(pair[1])
	}
	syscall.ForkLock.RUnlock()
	if err != nil {
		return nil, nil, os.NewSyscallError("socketpair", err)
	}
	theirs = os.NewFile(uintptr(pair[1]), "socket")
	if ours, err = unixConn(os.NewFile(uintptr(pair[0]), "socket")); err != nil {
		return nil, nil, errors.Join(err, theirs.Close())
	}
	return ours, theirs, nil
}

// unixConn converts a file, and closes it.
func unixConn(f *os.File) (*net.UnixConn, error) {
	defer f.Close()
	conn, err := net.FileConn(f)
	if err != nil {
		return nil, err
	}
	unix, ok := conn.(*net.UnixConn)
	if !ok {
		return nil, errors.Join(errors.New("not a Unix socket"), conn.Close())
	}
	return unix, nil
}
