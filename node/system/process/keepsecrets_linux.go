package process

// A keeper masks secrets before it saves a child's output. Its order has those that are known at the
// start. A child can obtain others, such as a parameter that was stored a moment ago, so the agent sends
// them to a socket in the keeper's directory, and waits until the keeper has them. No secret is
// written to a file.

import (
	"fmt"
	"io"
	"net"
	"os"
	"time"

	"fleet/node/lib/mask"
	"fleet/node/lib/wire"
)

const (
	secretsDescriptor = 4 // of the listening socket in the keeper; see Spec.Files
	secretsTimeout    = 5 * time.Second
)

// atSecretsSocket calls use with the address of the keeper's socket. The address refers to the open
// directory, because its path can exceed the limit of 107 bytes.
func (k kept) atSecretsSocket(use func(*net.UnixAddr) error) error {
	dir, err := os.Open(string(k))
	if err != nil {
		return err
	}
	defer dir.Close()
	return use(&net.UnixAddr{Net: "unix", Name: fmt.Sprintf("/proc/self/fd/%d/secrets", dir.Fd())})
}

// listenForSecrets creates the socket for a keeper to inherit. Secrets that are sent while the keeper
// starts wait in its queue.
func (k kept) listenForSecrets() (socket *os.File, err error) {
	err = k.atSecretsSocket(func(address *net.UnixAddr) error {
		l, err := net.ListenUnix("unix", address)
		if err != nil {
			return err
		}
		defer l.Close()

		l.SetUnlinkOnClose(false)
		socket, err = l.File()
		return err
	})
	return socket, err
}

// sendSecrets returns once the keeper masks secrets. It does nothing if the keeper has exited.
func (k kept) sendSecrets(secrets [][]byte) {
	_ = k.atSecretsSocket(func(address *net.UnixAddr) error {
		conn, err := net.DialUnix("unix", nil, address)
		if err != nil {
			return err
		}
		defer conn.Close()

		_ = conn.SetDeadline(time.Now().Add(secretsTimeout))
		if _, err := conn.Write(wire.MustMarshal(secrets)); err != nil {
			return err
		}
		if err := conn.CloseWrite(); err != nil {
			return err
		}
		_, err = io.Copy(io.Discard, conn) // the keeper confirms by closing the connection
		return err
	})
}

// receiveSecrets runs in the keeper. It adds what the agent sends to a set, until the keeper exits.
func receiveSecrets(to *mask.Set) error {
	socket := os.NewFile(secretsDescriptor, "secrets")
	defer socket.Close() // so that the child does not inherit it
	l, err := net.FileListener(socket)
	if err != nil {
		return err
	}

	go func() {
		for {
			conn, err := l.Accept()
			if err != nil {
				return
			}
			var secrets [][]byte
			if b, err := io.ReadAll(conn); err == nil && wire.Unmarshal(b, &secrets) == nil {
				to.Add(secrets...)
			}
			_ = conn.Close()
		}
	}()
	return nil
}
