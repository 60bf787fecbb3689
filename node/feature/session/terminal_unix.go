//go:build linux || darwin

package session

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
	"os/user"
	"strconv"
	"time"

	"github.com/creack/pty"
	"golang.org/x/crypto/ssh"
	"golang.org/x/sys/unix"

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
	if screen, err = interruptible(blocking); err != nil {
		_ = child.Close()
		return nil, nil, fmt.Errorf("open a terminal: %w", err)
	}

	selinux.LabelTerminal(child)
	if err = own(child, a); err == nil {
		err = setModes(child, modes)
	}
	if err == nil {
		err = resize(screen, s)
	}
	if err != nil {
		closeFiles(child, screen)
		return nil, nil, fmt.Errorf("open a terminal: %w", err)
	}
	return child, screen, nil
}

// own sets a terminal's owner to the user, so that tmux and gpg can open it by name, and its
// group to tty, for write and wall.
func own(f *os.File, a process.Account) error {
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

// interruptible returns a non-blocking duplicate of f, so that Close interrupts a read.
func interruptible(f *os.File) (*os.File, error) {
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

// Control characters and flags by their opcodes in RFC 4254, section 8. Modes that only one
// system has are omitted.
var (
	controls = map[byte]int{
		1: unix.VINTR, 2: unix.VQUIT, 3: unix.VERASE, 4: unix.VKILL, 5: unix.VEOF, 6: unix.VEOL, 7: unix.VEOL2, 8: unix.VSTART,
		9: unix.VSTOP, 10: unix.VSUSP, 12: unix.VREPRINT, 13: unix.VWERASE, 14: unix.VLNEXT, 18: unix.VDISCARD,
	}
	inputFlags = map[byte]flags{
		30: unix.IGNPAR, 31: unix.PARMRK, 32: unix.INPCK, 33: unix.ISTRIP, 34: unix.INLCR, 35: unix.IGNCR, 36: unix.ICRNL,
		38: unix.IXON, 39: unix.IXANY, 40: unix.IXOFF, 41: unix.IMAXBEL, 42: unix.IUTF8,
	}
	localFlags = map[byte]flags{
		50: unix.ISIG, 51: unix.ICANON, 53: unix.ECHO, 54: unix.ECHOE, 55: unix.ECHOK, 56: unix.ECHONL, 57: unix.NOFLSH,
		58: unix.TOSTOP, 59: unix.IEXTEN, 60: unix.ECHOCTL, 61: unix.ECHOKE, 62: unix.PENDIN,
	}
	outputFlags = map[byte]flags{70: unix.OPOST, 72: unix.ONLCR, 73: unix.OCRNL, 74: unix.ONOCR, 75: unix.ONLRET}
)

// The encoding of terminal modes.
const (
	modeSize        = 5   // an opcode and a uint32
	opEnd           = 0   // ends the list
	opUndefined     = 160 // this and higher opcodes stop the parsing
	disabledControl = 255 // the value of a control character that is turned off
)

// setModes applies the client's terminal modes, which are encoded as opcode and value pairs.
// It ignores unknown opcodes.
func setModes(f *os.File, modes string) error {
	if modes == "" {
		return nil
	}
	return control(f, func(fd int) error {
		t, err := unix.IoctlGetTermios(fd, getModes)
		if err != nil {
			return err
		}

		set := func(all *flags, flag flags, on bool) {
			*all &^= flag
			if on {
				*all |= flag
			}
		}
		for ; len(modes) >= modeSize; modes = modes[modeSize:] {
			op := modes[0]
			if op == opEnd || op >= opUndefined {
				break
			}

			value := binary.BigEndian.Uint32([]byte(modes[1:modeSize]))
			if i, ok := controls[op]; ok {
				t.Cc[i] = byte(value)
				if value == disabledControl {
					t.Cc[i] = noControl
				}
			}
			set(&t.Iflag, inputFlags[op], value != 0)
			set(&t.Lflag, localFlags[op], value != 0)
			set(&t.Oflag, outputFlags[op], value != 0)
		}
		return unix.IoctlSetTermios(fd, putModes, t)
	})
}

// TerminalModes returns the modes of a client's terminal, or none if f is not a terminal.
func TerminalModes(f *os.File) ssh.TerminalModes {
	modes := ssh.TerminalModes{}
	t, err := unix.IoctlGetTermios(int(f.Fd()), getModes)
	if err != nil {
		return modes
	}

	for op, i := range controls {
		modes[op] = uint32(t.Cc[i])
		if t.Cc[i] == noControl {
			modes[op] = disabledControl
		}
	}

	get := func(all flags, table map[byte]flags) {
		for op, flag := range table {
			modes[op] = 0
			if all&flag != 0 {
				modes[op] = 1
			}
		}
	}
	get(t.Iflag, inputFlags)
	get(t.Lflag, localFlags)
	get(t.Oflag, outputFlags)
	return modes
}
