package logincmd

import (
	"context"

	"github.com/urfave/cli/v2"

	"fleet/node/cli/cmdenv"
	"fleet/node/cli/flagdef"
	"fleet/node/identity"
)

// newPassphraseFile is the variable that names a file with a credential's next passphrase.
const newPassphraseFile = "FLEET_NEW_PASSPHRASE_FILE"

func passphraseCommand(env *cmdenv.Env) *cli.Command {
	return env.Leaf(&cli.Command{
		Name: "passphrase", ArgsUsage: "[NAME]", Usage: "add, change or remove the passphrase of a credential",
		Description: `Encrypt the key of context NAME, by default the current one, with a new passphrase.
The key stays the same, and no host is contacted. Copies of the file are not changed.

You are prompted for the current and the new passphrase, or they are read from the
files named by ` + cmdenv.CredentialPassphraseFile + ` and ` + newPassphraseFile + `.

Examples:
  fleet context passphrase
  fleet context passphrase acme --remove
  fleet context passphrase --credential /media/usb/ada.credential

Exit codes: 0 success, 1 failed, 4 wrong passphrase or no credential, 64 usage error`,
		Flags: cmdenv.Flags([]cli.Flag{opt.Remove.Define("store the key unencrypted")}, cmdenv.ContextFlags()),
	}, cmdenv.OptionalArg, changePassphrase)
}

func changePassphrase(env *cmdenv.Env, c *cli.Context) error {
	if c.Args().Present() && flagdef.AnySet(c, cmdenv.Opt.Credential, cmdenv.Opt.Context) {
		return cmdenv.Usagef("NAME cannot be used with --credential or --context: each selects a credential")
	}

	which, err := env.ChooseNamed(cmdenv.Opt.Credential.Get(c), cmdenv.FirstOf(c.Args().First(), cmdenv.Opt.Context.Get(c)))
	if err != nil {
		return err
	}
	cred, err := which.Load()
	if err != nil {
		return err
	}
	if err := which.CheckPassphrase(cred); err != nil {
		return err
	}
	if err := env.Unlock(c.Context, &cred); err != nil {
		return err
	}

	done := " is now encrypted with the new passphrase"
	if opt.Remove.Get(c) {
		done = " has no passphrase now"
		cred.Key, err = cred.Key.WithPassphrase(nil)
	} else {
		err = setPassphrase(c.Context, env, &cred, newPassphraseFile)
	}
	if err != nil {
		return err
	}

	if err := identity.ReplaceCredential(which.Path, cred); err != nil {
		return err
	}
	env.Say(env.Tilde(which.Path) + done)
	return nil
}

// setPassphrase asks for a new passphrase for an unlocked credential.
func setPassphrase(ctx context.Context, env *cmdenv.Env, cred *identity.Credential, variable string) error {
	what := "the key of " + string(cred.Operator) + " in " + cred.Name
	passphrase, err := env.OnTerminal(ctx, (*cmdenv.Env).NewPassphraseOf, what, variable)
	if err != nil {
		return err
	}
	cred.Key, err = cred.Key.WithPassphrase(passphrase)
	return err
}

// prepareKey unlocks the key of a login, and encrypts it if --passphrase requires that.
func prepareKey(env *cmdenv.Env, c *cli.Context, cred *identity.Credential) error {
	switch protection := cred.Key.Protection(); {
	case opt.Passphrase.Get(c) && protection == identity.Unprotected:
		return setPassphrase(c.Context, env, cred, cmdenv.CredentialPassphraseFile)
	case opt.Passphrase.Get(c) && protection == identity.BySSHAgent:
		return cmdenv.Usagef("--passphrase cannot be used: the key of %s is in ssh-agent", cred.Operator).
			WithHint("omit --passphrase, or start again with another name: --operator NAME")
	}
	return env.Unlock(c.Context, cred)
}
