// Package login logs an account in on this host, the way sshd does after it has
// authenticated a client.
//
// Each session has one login process: this binary, running as the account inside a
// PAM session. It starts the session's commands and opens its sockets, so they all
// have the account's permissions and whatever PAM set up (limits, umask, environment,
// logind session). The account can control that process, so the agent treats its
// replies as untrusted input. Windows has no such process.
package login

import (
	"os"

	"fleet/node/system/process"
)

// Config describes a login.
type Config struct {
	Account process.Account
	From    string          // the client's IP address, for PAM rules and logs
	Start   process.Starter // starts the login process in the session's control group
}

// Command is a process to start in a login.
type Command struct {
	Path string   // empty means this binary
	Args []string // including argument 0
	Home string   // the working directory; "/", with a warning, if it cannot be entered

	// The environment is Defaults, overridden by what PAM sets, overridden by Env.
	Defaults, Env []string

	Stdio    [3]*os.File `msgpack:"-"`
	Terminal bool        // Stdio is a terminal, which becomes the controlling one

	// HangUp sends SIGHUP to the command if it outlives Process.Release or the agent. Input must then
	// be the other end of the pipe Stdio[0]. The login process keeps that open until after the signal
	// or Process.EndInput, so that the command cannot mistake a disconnect for the end of its input.
	HangUp bool
	Input  *os.File `msgpack:"-"`

	// Windows only; see process.Attachment.
	Line    string           `msgpack:"-"`
	Console *process.Console `msgpack:"-"`
}

// Exit is how a Command ended.
type Exit struct {
	Code   int    // 128 + the signal number if a signal ended it
	Signal string // such as "TERM", or empty
	Core   bool   // it dumped core
}
