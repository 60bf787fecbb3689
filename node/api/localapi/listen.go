package localapi

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"os/user"
	"path/filepath"
	"runtime"
	"strconv"
	"syscall"
	"time"

	"fleet/node/fleet"
)

// Listen opens the local socket at path, accessible to root and to the group "fleet" if
// it exists. It replaces a stale socket, and returns Conflict if the socket is in use.
func Listen(path string) (net.Listener, error) {
	if err := makeSocketDir(filepath.Dir(path)); err != nil {
		return nil, err
	}
	if err := removeStaleSocket(path); err != nil {
		return nil, err
	}

	l, err := net.Listen("unix", path)
	if errors.Is(err, syscall.EINVAL) && len(path) > 100 {
		return nil, fleet.Errorf(fleet.Invalid, "local socket %s: the path is too long (%d characters; the limit is about 100)",
			path, len(path)).
			WithHint("specify a shorter path with --socket PATH, or use a shorter directory")
	}
	if err != nil {
		return nil, fmt.Errorf("local socket: %w", err)
	}

	mode := fs.FileMode(0o600)
	if giveToFleetGroup(path) {
		mode = 0o660
	}
	if err := os.Chmod(path, mode); err != nil {
		return nil, errors.Join(fmt.Errorf("local socket: %w", err), l.Close())
	}
	return l, nil
}

// removeStaleSocket frees path, unless it is a socket that is in use, or not a socket at all.
func removeStaleSocket(path string) error {
	info, err := os.Lstat(path)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil
	case err != nil:
		return fmt.Errorf("local socket: %w", err)
	case info.Mode().Type() != fs.ModeSocket:
		return fleet.Errorf(fleet.Conflict, "local socket %s: the path exists and is not a socket", path).
			WithHint("specify another path with --socket PATH")
	case socketInUse(path):
		return fleet.Errorf(fleet.Conflict, "local socket %s is in use: an agent is already running", path).
			WithHint("stop it, or give this agent its own data directory and port")
	}

	if err := os.Remove(path); err != nil {
		return fmt.Errorf("stale local socket: %w", err)
	}
	return nil
}

// giveToFleetGroup changes the group of a file to "fleet", and reports whether that succeeded.
func giveToFleetGroup(path string) bool {
	group, err := user.LookupGroup("fleet")
	if err != nil {
		return false
	}
	gid, err := strconv.Atoi(group.Gid)
	if err != nil {
		return false
	}
	return os.Chown(path, -1, gid) == nil
}

// makeSocketDir creates the directory of the local socket. It rejects a directory in which
// other users could replace the socket.
func makeSocketDir(dir string) error {
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return fmt.Errorf("directory of the local socket: %w", err)
	}
	info, err := os.Stat(dir)
	if err != nil {
		return fmt.Errorf("directory of the local socket: %w", err)
	}

	worldWritable := info.Mode()&0o002 != 0
	sticky := info.Mode()&fs.ModeSticky != 0 // users can then remove only their own files
	if runtime.GOOS != "windows" && worldWritable && !sticky {
		return fleet.Errorf(fleet.Denied, "the local socket's directory %s is world-writable", dir).
			WithHint("run chmod o-w %s, or specify another path with --socket PATH", dir)
	}
	return nil
}

// socketInUse reports whether a process is listening on the socket at path.
func socketInUse(path string) bool {
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	conn, err := new(net.Dialer).DialContext(ctx, "unix", path)
	if err != nil {
		return false
	}
	_ = conn.Close()
	return true
}
