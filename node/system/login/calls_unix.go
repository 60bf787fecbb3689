//go:build linux || darwin

package login

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"time"

	"golang.org/x/sys/unix"

	"fleet/node/lib/wire"
)

// call sends a request to the login process. It returns the call's connection and,
// unless the request is a command, the socket that was opened.
func (l *Login) call(ctx context.Context, req request, stdio ...*os.File) (*net.UnixConn, *os.File, error) {
	conn, theirs, err := socketPair()
	if err != nil {
		return nil, nil, err
	}

	// Closing the connection interrupts the exchange when ctx ends.
	stop := context.AfterFunc(ctx, func() { _ = conn.Close() })
	socket, err := l.exchange(conn, theirs, req, stdio)
	stop()
	if err != nil {
		_ = conn.Close()
		if ctx.Err() != nil {
			return nil, nil, context.Cause(ctx)
		}
		return nil, nil, err
	}
	return conn, socket, nil
}

// exchange sends a request on conn, and returns the socket that the login process opened, if any.
// theirs is the other end of conn, which exchange passes to that process and closes.
func (l *Login) exchange(conn *net.UnixConn, theirs *os.File, req request, stdio []*os.File) (*os.File, error) {
	const noReply = "the login process did not reply: %w"

	passed := append([]*os.File{theirs}, stdio...)
	sendErr := sendFiles(l.control, passed...)
	if err := errors.Join(sendErr, theirs.Close()); err != nil {
		return nil, fmt.Errorf(noReply, err)
	}
	if err := send(conn, req); err != nil {
		return nil, fmt.Errorf(noReply, err)
	}

	var r reply
	if err := wire.ReadMessage(conn, maxReply, &r); err != nil {
		return nil, fmt.Errorf(noReply, err)
	}
	if r.Error != "" {
		return nil, errors.New(r.Error)
	}
	if req.Command != nil {
		return nil, nil
	}

	files, err := receiveFiles(conn)
	if err != nil {
		return nil, err
	}
	closeAll(files[1:]) // the login process is untrusted, and may send more than one
	return files[0], nil
}

// Dial opens a connection as the account.
func (l *Login) Dial(ctx context.Context, network, address string) (net.Conn, error) {
	call, socket, err := l.call(ctx, request{Network: network, Address: address})
	if err != nil {
		return nil, err
	}
	defer call.Close()
	defer socket.Close()
	return net.FileConn(socket)
}

// Listen listens as the account. A Unix socket is private to it, and is removed when
// the listener is closed. With an empty address, it is put in a temporary directory.
func (l *Login) Listen(ctx context.Context, network, address string) (net.Listener, error) {
	call, socket, err := l.call(ctx, request{Listen: true, Network: network, Address: address})
	if err != nil {
		return nil, err
	}
	defer socket.Close()
	inner, err := net.FileListener(socket)
	if err != nil {
		return nil, errors.Join(err, call.Close())
	}
	return listener{inner, call}, nil
}

type listener struct {
	net.Listener
	call net.Conn
}

func (l listener) Close() error { return errors.Join(l.Listener.Close(), l.call.Close()) }

// Process is a running Command.
type Process struct{ call net.Conn }

// Start starts a command in a new process session. The caller closes its own copies of
// c.Stdio, and calls Release.
func (l *Login) Start(ctx context.Context, c Command) (*Process, error) {
	files := c.Stdio[:]
	if c.HangUp {
		input, err := duplicate(c.Input)
		if err != nil {
			return nil, err
		}
		defer input.Close()
		files = append(files, input)
	}
	call, _, err := l.call(ctx, request{Command: &c}, files...)
	if err != nil {
		return nil, err
	}
	return &Process{call}, nil
}

// duplicate returns a copy of f that sendFiles leaves in non-blocking mode.
func duplicate(f *os.File) (*os.File, error) {
	raw, err := f.SyscallConn()
	if err != nil {
		return nil, err
	}
	var copied int
	var failed error
	err = raw.Control(func(fd uintptr) { copied, failed = unix.FcntlInt(fd, unix.F_DUPFD_CLOEXEC, 0) })
	if err = errors.Join(err, failed); err != nil {
		return nil, err
	}
	return os.NewFile(uintptr(copied), f.Name()), nil
}

// Wait waits for the process to exit. It fails after Release, or if the login has ended.
func (p *Process) Wait() (Exit, error) {
	var e Exit
	if err := wire.ReadMessage(p.call, maxReply, &e); err != nil {
		return Exit{}, err
	}

	// The login process runs as the account, so its reply is untrusted.
	unknownSignal := e.Signal != "" && unix.SignalNum("SIG"+e.Signal) == 0
	if e.Code < 0 || e.Code > 255 || unknownSignal {
		return Exit{}, errors.New("the login process reported an invalid exit status")
	}
	return e, nil
}

// Signal sends a signal, such as "TERM", to the process group, unless the process has exited.
func (p *Process) Signal(name string) error {
	p.call.SetWriteDeadline(time.Now().Add(time.Second)) // the login process may be stopped
	return send(p.call, name)
}

// EndInput closes the login process's copy of Command.Input.
func (p *Process) EndInput() { _ = p.Signal(endOfInput) } // the login may have ended

// Release stops watching the process. See Command.HangUp.
func (p *Process) Release() { _ = p.call.Close() }
