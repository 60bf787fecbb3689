//go:build linux || darwin

package termmodes

import (
	"encoding/binary"
	"os"

	"golang.org/x/crypto/ssh"
	"golang.org/x/sys/unix"
)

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

// Set applies the client's terminal modes, which are encoded as opcode and value pairs.
// It ignores unknown opcodes.
func Set(fd int, modes string) error {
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
}

// Get returns the modes of a client's terminal, or none if f is not a terminal.
func Get(f *os.File) ssh.TerminalModes {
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
