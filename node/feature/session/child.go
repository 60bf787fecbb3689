package session

import (
	"cmp"
	"fmt"
	"os"
	"path"
	"runtime"
	"slices"
	"strings"

	"fleet/node/protocol/filecopy"
	"fleet/node/system/login"
)

// ChildCommand is the hidden subcommand that runs a session's helper process; see RunHelper.
const ChildCommand = "__session"

// childFiles is the helper that serves SFTP on its input and output.
const childFiles = "files"

// RunHelper runs the helper process of the given kind.
func RunHelper(kind string) error {
	if strings.HasPrefix(kind, filecopy.SubsystemPrefix) {
		return serveCopy(kind)
	}
	if kind == childFiles {
		return serveFiles()
	}
	return fmt.Errorf("%s %s: this command is internal to sessions and cannot be run directly", ChildCommand, kind)
}

func (s *session) shell() string { return cmp.Or(s.Account.Shell, "/bin/sh") }

// shellCommand runs a command line in the account's shell; an empty one starts a login shell.
func (s *session) shellCommand(line string) login.Command {
	name := path.Base(s.shell())
	if line == "" {
		return login.Command{Path: s.shell(), Args: []string{"-" + name}}
	}
	return login.Command{Path: s.shell(), Args: []string{name, "-c", line}}
}

// shellCommand is the command for a client's shell or exec request.
func (c *channel) shellCommand(line string) login.Command {
	if runtime.GOOS == "windows" {
		return windowsCommand(line, c.terminal != nil, isFleetClient(c.s.conn))
	}
	return c.s.shellCommand(line)
}

// unrestrictedShells lists the shells that allow any command. For accounts with these shells
// the SFTP server is started directly, so that shell startup files cannot replace it with an
// unrecorded program.
var unrestrictedShells = []string{"sh", "ash", "bash", "dash", "ksh", "mksh", "zsh", "csh", "tcsh", "fish"}

// sftpCommand returns the command that starts the SFTP server. Unless the account's shell is
// unrestricted, the command goes through that shell, so that nologin or git-shell can deny it.
func (s *session) sftpCommand() (login.Command, error) {
	if runtime.GOOS == "windows" || slices.Contains(unrestrictedShells, path.Base(s.shell())) {
		return login.Command{Args: []string{"fleet", ChildCommand, childFiles}}, nil
	}

	binary, err := os.Executable()
	quoted := "'" + strings.ReplaceAll(binary, "'", `'\''`) + "'"
	return s.shellCommand(fmt.Sprintf("%s %s %s", quoted, ChildCommand, childFiles)), err
}
