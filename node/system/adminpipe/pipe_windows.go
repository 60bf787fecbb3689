package adminpipe

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"path/filepath"
	"strings"
	"time"

	"github.com/Microsoft/go-winio"
	"golang.org/x/sys/windows"
)

// Windows lets only administrators create a pipe with this prefix.
const prefix = `\\.\pipe\ProtectedPrefix\Administrators\fleet-`

func nameOf(socket string) string {
	if absolute, err := filepath.Abs(socket); err == nil {
		socket = absolute
	}
	return fmt.Sprintf("%s%.8x", prefix, sha256.Sum256([]byte(strings.ToLower(socket))))
}

// Listen creates the pipe, which rejects remote clients. It returns errors.ErrUnsupported
// unless the process is elevated.
func Listen(socket string) (net.Listener, error) {
	if !windows.GetCurrentProcessToken().IsElevated() {
		return nil, errors.ErrUnsupported
	}
	l, err := winio.ListenPipe(nameOf(socket), &winio.PipeConfig{
		SecurityDescriptor: "D:P(A;;GA;;;SY)(A;;GA;;;BA)", // full access for SYSTEM and Administrators only
		InputBufferSize:    64 << 10,
		OutputBufferSize:   64 << 10,
	})
	if err != nil {
		return nil, err
	}

	Exists(socket) // make a throwaway connection, because under Wine the first client is never served
	return l, nil
}

// Dial connects to the pipe, or else to the socket. If both fail, it returns the pipe's error.
func Dial(ctx context.Context, socket string) (net.Conn, error) {
	conn, err := winio.DialPipeContext(ctx, nameOf(socket))
	if err != nil {
		if conn, err := new(net.Dialer).DialContext(ctx, "unix", socket); err == nil {
			return conn, nil
		}
	}
	return conn, err
}

// Exists reports whether an agent has created the pipe.
func Exists(socket string) bool {
	conn, err := winio.DialPipe(nameOf(socket), new(50*time.Millisecond))
	if err == nil {
		_ = conn.Close() // nothing was written
	}
	return !errors.Is(err, fs.ErrNotExist)
}

// Carries reports whether conn came through the pipe, and so from an administrator.
func Carries(conn net.Conn) bool {
	return conn != nil && strings.HasPrefix(conn.LocalAddr().String(), prefix)
}
