//go:build linux || darwin

package session

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"os"
	"os/user"
	"strconv"
	"time"

	"github.com/creack/pty"
	"golang.org/x/sys/unix"

	"fleet/node/protocol/termmodes"
	"fleet/node/system/login"
	"fleet/node/system/process"
	"fleet/node/system/selinux"
)

// terminalDrain is how long background processes may hold a terminal after its command has exited.
var terminalDrain = 100 * time.Millisecond

// device is a pseudoterminal.
type device struct{ child, screen *os.File }

func (s *session) openDevice(z size, modes string) (d device, err error) {
	d.child, d.screen, err = openTerminal(s.Account, z, modes)
	return d, err
}

func (d device) name() string         { return d.child.Name() }
func (d device) setSize(s size) error { return resize(d.screen, s) }
func (d device) close()               { closeFiles(d.child, d.screen) }

// attach gives the terminal to a command, and returns the agent's ends.
func (d device) attach(c *login.Command) (keyboard, screen *os.File) {
	c.Terminal = true
	c.Stdio = [3]*os.File{d.child, d.child, d.child}
	return d.screen, d.screen
}

// drain ends the output after the command has exited.
func (device) drain(o *outputs, drained <-chan struct{}) {
	o.limit(drained, terminalDrain, terminalDrain)
}

// openTerminal opens a pseudoterminal for an account. child is the process's end, and screen
// is the agent's.
func openTerminal(a process.Account, s size, modes string) (child, screen *os.File, err error) {
	blocking, child, err := pty.Open()
	if err != nil {
		return nil, nil, fmt.Errorf("open a terminal: %w", err)
	}
	defer blocking.Close()
	if screen, err = dupNonblocking(blocking); err != nil {
		_ = child.Close()
		return nil, nil, fmt.Errorf("open a terminal: %w", err)
	}

	if err := setUpTerminal(child, screen, a, s, modes); err != nil {
		closeFiles(child, screen)
		return nil, nil, fmt.Errorf("open a terminal: %w", err)
	}
	return child, screen, nil
}

func setUpTerminal(child, screen *os.File, a process.Account, s size, modes string) error {
	selinux.LabelTerminal(child)
	if err := chownTerminal(child, a); err != nil {
		return err
	}
	if err := setModes(child, modes); err != nil {
		return err
	}
	return resize(screen, s)
}

// chownTerminal sets a terminal's owner to the user, so that tmux and gpg can open it by name, and its
// group to tty, for write and wall.
func chownTerminal(f *os.File, a process.Account) error {
	if a.Own {
		return nil
	}
	uid, err := strconv.Atoi(a.UID)
	if err != nil {
		return err
	}

	gid := -1
	if g, err := user.LookupGroup("tty"); err == nil {
		gid, _ = strconv.Atoi(g.Gid) // always numeric after a successful lookup
		if err := f.Chmod(0o620); err != nil {
			return err
		}
	}
	return f.Chown(uid, gid)
}

// dupNonblocking returns a non-blocking duplicate of f, so that Close interrupts a read.
func dupNonblocking(f *os.File) (*os.File, error) {
	fd, err := unix.FcntlInt(f.Fd(), unix.F_DUPFD_CLOEXEC, 0)
	if err != nil {
		return nil, err
	}
	if err := unix.SetNonblock(fd, true); err != nil {
		return nil, errors.Join(err, unix.Close(fd))
	}
	return os.NewFile(uintptr(fd), f.Name()), nil
}

func resize(f *os.File, s size) error {
	return control(f, func(fd int) error {
		return unix.IoctlSetWinsize(fd, unix.TIOCSWINSZ,
			&unix.Winsize{Row: uint16(s.Rows), Col: uint16(s.Columns), Xpixel: uint16(s.Width), Ypixel: uint16(s.Height)})
	})
}

// control calls do with f's descriptor. f.Fd would put it back in blocking mode.
func control(f *os.File, do func(fd int) error) error {
	raw, err := f.SyscallConn()
	if err != nil {
		return err
	}
	var failed error
	err = raw.Control(func(fd uintptr) { failed = do(int(fd)) })
	return errors.Join(err, failed)
}

// readBuffered reads from a non-blocking file without waiting. It returns 0 and no
// error if nothing is there yet.
func readBuffered(f *os.File, b []byte) (n int, err error) {
	err = control(f, func(fd int) (err error) {
		n, err = unix.Read(fd, b)
		return err
	})
	switch {
	case errors.Is(err, unix.EAGAIN):
		return 0, nil
	case n <= 0:
		return 0, cmp.Or(err, io.EOF)
	}
	return n, nil
}

// setModes applies the client's terminal modes, if it sent any.
func setModes(f *os.File, modes string) error {
	if modes == "" {
		return nil
	}
	return control(f, func(fd int) error { return termmodes.Set(fd, modes) })
}
