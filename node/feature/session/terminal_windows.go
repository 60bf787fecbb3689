package session

import (
	"errors"
	"os"

	"golang.org/x/crypto/ssh"

	"fleet/node/system/process"
)

func openTerminal(process.Account, size, string) (child, screen *os.File, err error) {
	return nil, nil, errors.New("sessions on Windows hosts do not support terminals; use fleet run")
}

func resize(*os.File, size) error { return nil }

func own(*os.File, process.Account) error { return errors.ErrUnsupported }

func readBuffered(*os.File, []byte) (int, error) { return 0, errors.ErrUnsupported }

// TerminalModes returns no modes: a Windows console has none that SSH can express.
func TerminalModes(*os.File) ssh.TerminalModes { return nil }
