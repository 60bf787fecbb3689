//go:build linux || darwin

package login

// This file is the login process, which runs as a session's account and starts commands and opens
// sockets for the agent, so that they have the account's permissions.
//
// Its stdin is a Unix socket to the agent, the control socket. For each "call", the agent passes
// file descriptors over it: first a new socket that carries this call's request and replies, and
// then the streams of the command, if there is one.

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"sync"
	"syscall"

	"fleet/node/lib/wire"
)

// accountVariable holds "UID:GID" when the login process starts as root.
const accountVariable = "FLEET_LOGIN_ACCOUNT"

// serveArgs are the arguments that make this binary a login process.
var serveArgs = []string{"__session", "login"}

// A login process runs from here and never reaches main. A user is waiting for it, and it needs only
// the packages that this one imports, which Go has initialized by now. Initializing the rest of the
// binary would take several milliseconds more.
func init() {
	isLoginProcess := len(os.Args) > 1 && slices.Equal(os.Args[1:], serveArgs)
	if !isLoginProcess {
		return
	}

	if err := serve(); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
	os.Exit(0)
}

// serve is the login process. It returns when the agent closes the login or exits.
func serve() error {
	runtime.GOMAXPROCS(1) // threads count towards the account's process limit
	if err := prepareProcess(); err != nil {
		return err
	}
	if err := dropPrivileges(); err != nil {
		return fmt.Errorf("switch to the account: %w", err)
	}

	control, err := unixConn(os.Stdin)
	if err != nil {
		return fmt.Errorf("not started by the agent: %w", err)
	}

	// After SIGTERM or SIGHUP, the callback ends the loop below once all children have exited.
	children := watchChildren(func() { _ = control.Close() })

	// Tell the agent that the login is ready.
	if _, err := control.Write([]byte{0}); err != nil {
		return err
	}

	// On return, cancel the open calls, and then wait for them.
	var calls sync.WaitGroup
	defer calls.Wait()
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	for {
		switch files, err := receiveFiles(control); {
		case errors.Is(err, errNoFiles): // out of descriptors; only this call fails
		case errors.Is(err, io.EOF) || errors.Is(err, net.ErrClosed):
			return nil
		case err != nil:
			return err
		default:
			calls.Go(func() { serveCall(ctx, children, files) })
		}
	}
}

// dropPrivileges switches to the account. Without accountVariable, the process already runs as it.
func dropPrivileges() error {
	account, ok := os.LookupEnv(accountVariable)
	if !ok {
		return nil
	}
	var uid, gid int
	if _, err := fmt.Sscanf(account, "%d:%d", &uid, &gid); err != nil {
		return err
	}
	// Set the group first, because that requires root.
	return errors.Join(os.Unsetenv(accountVariable), syscall.Setgid(gid), syscall.Setuid(uid))
}

// serveCall serves the call whose socket is files[0], and reports any failure to the agent there.
func serveCall(ctx context.Context, children *children, files []*os.File) {
	defer closeAll(files)
	call, err := unixConn(files[0])
	if err != nil {
		return
	}
	defer call.Close()

	// Close only the read side on cancellation, so that signals that the agent has already sent
	// can still be read.
	stop := context.AfterFunc(ctx, func() { _ = call.CloseRead() })
	defer stop()

	if err := serveRequest(ctx, children, call, files[1:]); err != nil {
		_ = send(call, reply{Error: fmt.Sprintf("%.1000s", err)}) // the agent may have given up
	}
}

// serveRequest reads and runs the request of a call. streams are the files for a command.
func serveRequest(ctx context.Context, children *children, call *net.UnixConn, streams []*os.File) error {
	var req request
	if err := wire.ReadMessage(call, maxRequest, &req); err != nil {
		return err
	}

	switch {
	case req.Command != nil:
		return children.run(call, req.Command, streams)
	case req.Listen:
		return listen(ctx, call, req.Network, req.Address)
	}

	conn, err := new(net.Dialer).DialContext(ctx, req.Network, req.Address)
	if err != nil {
		return err
	}
	return handOver(call, conn.(socket))
}

type socket interface {
	io.Closer
	File() (*os.File, error)
}

// handOver passes a socket to the agent and closes it here.
func handOver(call *net.UnixConn, s socket) error {
	defer s.Close()
	f, err := s.File()
	if err != nil {
		return err
	}
	defer f.Close()
	if err := send(call, reply{}); err != nil {
		return err
	}
	return sendFiles(call, f)
}

// listen passes a new listener to the agent, and blocks until the agent has finished with it. An
// empty address requests a Unix socket in a temporary directory, as for SSH agent forwarding.
func listen(ctx context.Context, call *net.UnixConn, network, address string) error {
	if address == "" {
		dir, err := os.MkdirTemp("/tmp", "ssh-")
		if err != nil {
			return err
		}
		defer os.Remove(dir)
		address = filepath.Join(dir, "agent")
	}

	// A Unix socket must be private to the account from the moment that its file exists. Linux gives
	// the file the mode that the socket had before bind.
	config := net.ListenConfig{Control: func(_, _ string, raw syscall.RawConn) error {
		return raw.Control(func(fd uintptr) { _ = syscall.Fchmod(int(fd), 0o600) })
	}}
	l, err := config.Listen(ctx, network, address)
	if err != nil {
		return err
	}

	if unix, ok := l.(*net.UnixListener); ok {
		// handOver closes this listener while the agent's copy still needs the file. Remove the file
		// on return instead, unless it has been replaced.
		unix.SetUnlinkOnClose(false)
		created, err := os.Lstat(address)
		if err != nil { // rejects abstract sockets, which have no file permissions to protect them
			return errors.Join(err, l.Close())
		}
		defer removeIfSameFile(address, created)
	}
	if err := handOver(call, l.(socket)); err != nil {
		return err
	}

	// Keep the socket file until the agent closes the call.
	_, err = io.Copy(io.Discard, call)
	return err
}

// removeIfSameFile removes path if it is still the file that created describes.
func removeIfSameFile(path string, created os.FileInfo) {
	if now, err := os.Lstat(path); err == nil && os.SameFile(created, now) {
		_ = os.Remove(path) // best effort: the agent has closed the call
	}
}
