package termmodes

import (
	"os"

	"golang.org/x/crypto/ssh"
)

// Get returns no modes: a Windows console has none that SSH can express.
func Get(*os.File) ssh.TerminalModes { return nil }
