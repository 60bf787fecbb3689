package cmdenv

import (
	"context"
	"fmt"
	"os"
	"runtime"

	"github.com/urfave/cli/v2"
	"golang.org/x/term"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/system/sshagent"
)

// CredentialPassphraseFile is the variable that names a file with the passphrase of a credential.
const CredentialPassphraseFile = "FLEET_PASSPHRASE_FILE"

// SSHAgent returns the user's ssh-agent.
func (e *Env) SSHAgent() sshagent.Agent {
	agent := sshagent.Agent{Socket: e.Getenv(sshagent.SocketVariable)}
	if e.ErrTTY {
		agent.Waiting = func() { e.Say("waiting for ssh-agent: confirm the request, or touch your device") }
	}
	return agent
}

// UnlockedCredential is Credential for a command that signs.
func (e *Env) UnlockedCredential(c *cli.Context) (cred identity.Credential, path string, err error) {
	cred, path, err = e.Credential(c)
	if err != nil {
		return cred, path, err
	}
	err = e.Unlock(c.Context, &cred)
	return cred, path, err
}

// Unlock prepares a credential's key for signing. It asks for a passphrase once per command.
func (e *Env) Unlock(ctx context.Context, cred *identity.Credential) error {
	switch {
	case !cred.Key.Locked():
	case cred.Key.Protection() == identity.BySSHAgent:
		cred.Key = identity.AgentKey(cred.Key.Public(), e.SSHAgent())
	case e.unlocked.Public() == cred.Key.Public():
		cred.Key = e.unlocked
	default:
		what := fmt.Sprintf("the key of %s in %s", cred.Operator, cred.Name)
		passphrase, err := e.OnTerminal(ctx, (*Env).PassphraseOf, what, CredentialPassphraseFile)
		if err != nil {
			return err
		}
		e.unlocked, err = cred.Key.Unlock(passphrase)
		if err != nil {
			return fleet.Errorf(fleet.KindOf(err), "cannot unlock %s: %w", what, err)
		}
		cred.Key = e.unlocked
	}
	return nil
}

// OnTerminal calls PassphraseOf or NewPassphraseOf with the process's terminal in place of the
// standard streams, which may carry data, as in an ssh ProxyCommand.
func (e *Env) OnTerminal(ctx context.Context, ask func(e *Env, what, variable string) ([]byte, error), what, variable string) ([]byte, error) {
	if e.Getenv(variable) != "" || e.OpenTerminal == nil {
		return ask(e, what, variable)
	}

	in, out, err := e.OpenTerminal()
	if err != nil {
		return ask(e, what, variable)
	}
	defer in.Close()
	defer out.Close()

	terminal := &Env{
		Getenv:   e.Getenv,
		InTTY:    true,
		Err:      out,
		Password: func() ([]byte, error) { return ReadHidden(ctx, in) },
	}
	passphrase, err := ask(terminal, what, variable)
	if ctx.Err() != nil {
		return nil, context.Cause(ctx)
	}
	return passphrase, err
}

// ReadHidden reads a line without echo. If ctx ends first, it restores the echo, and the read
// stays pending until the process exits.
func ReadHidden(ctx context.Context, terminal *os.File) ([]byte, error) {
	fd := int(terminal.Fd())
	before, err := term.GetState(fd)
	if err != nil {
		return nil, err
	}

	var line []byte
	done := make(chan error, 1)
	go func() {
		var err error
		line, err = term.ReadPassword(fd)
		done <- err
	}()

	select {
	case err := <-done:
		return line, err
	case <-ctx.Done():
		_ = term.Restore(fd, before) // the command has already failed
		DiscardInput(terminal)       // the shell would show what was typed so far
		return nil, context.Cause(ctx)
	}
}

// OpenTerminal opens the process's controlling terminal. It fails if there is none.
func OpenTerminal() (in, out *os.File, err error) {
	input, output := "/dev/tty", "/dev/tty"
	if runtime.GOOS == "windows" {
		input, output = "CONIN$", "CONOUT$"
	}

	if in, err = os.OpenFile(input, os.O_RDWR, 0); err != nil {
		return nil, nil, err
	}
	if out, err = os.OpenFile(output, os.O_WRONLY, 0); err != nil {
		_ = in.Close() // nothing was written
		return nil, nil, err
	}
	return in, out, nil
}
