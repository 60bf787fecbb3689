package quorumcmd

import (
	"github.com/urfave/cli/v2"

	"fleet/node/cli/cmdenv"
	"fleet/node/identity"
	"fleet/node/system/sshagent"
)

func rootKeyExportCommand(env *cmdenv.Env) *cli.Command {
	return env.Leaf(&cli.Command{
		Name: "export", ArgsUsage: "FILE", Usage: "export the root key for ssh-agent",
		Description: `Write the root key to FILE in OpenSSH's format, for ssh-add or a password manager. FILE
gets the root key's passphrase, if it has one. With "-", the key goes unencrypted to
stdout, which must not be a terminal.

Also write an agent file, which has no secrets. If you pass that file as --root-key,
ssh-agent signs.

Keep the original root key file. "fleet backup restore", "fleet quorum recover" and
"fleet root-key rotate" require it, because ssh-agent cannot decrypt.

Examples:
  fleet root-key export - --root-key acme.key --agent-file acme.agent | ssh-add -c -t 1h -
  fleet root-key export acme-root --root-key acme.key --agent-file acme.agent

If the root key has a passphrase, you are prompted for it, or it is read from the
file named by ` + cmdenv.PassphraseFile + `.

Exit codes: 0 success, 1 failed, 4 wrong passphrase, 64 usage error`,
		Flags: []cli.Flag{cmdenv.RootKeyFlag(), opt.AgentFile.Define("write the agent file to `FILE`")},
	}, cmdenv.OneArg, rootKeyExport)
}

func rootKeyExport(env *cmdenv.Env, c *cli.Context) error {
	path := c.Args().First()
	agentFile := opt.AgentFile.Get(c)
	switch {
	case agentFile == "" || agentFile == path:
		return cmdenv.Usagef("--agent-file is required, and must differ from FILE").WithHint("name a new file, which you then pass as --root-key")
	case path == "-" && env.OutTTY:
		return cmdenv.Usagef("the root key is not printed to a terminal").WithHint("pipe it to \"ssh-add -\", or name a file")
	}

	// Remember the passphrase: an exported file gets the same one, but a pipe gets none.
	var passphrase []byte
	file, root, err := env.OpenRootKeyWith(c, func() (_ []byte, err error) {
		passphrase, err = env.RootPassphrase()
		return passphrase, err
	})
	if err != nil {
		return err
	}
	if path == "-" {
		passphrase = nil
		if err := env.MakeOutputPrivate(); err != nil {
			return err
		}
	}
	encoded, err := identity.EncodeOpenSSH(root, sshagent.RootKeyComment+file.Name, passphrase)
	if err != nil {
		return err
	}

	if err := file.CreateAgentFile(agentFile); err != nil {
		return err
	}
	if path == "-" {
		_, err = env.Out.Write(encoded)
	} else {
		err = identity.SaveOpenSSH(path, encoded)
	}
	if err != nil {
		return err
	}

	env.Say("exported key " + sshagent.Fingerprint(root.Public()) + "; once it is in ssh-agent, use --root-key " + agentFile)
	env.Say("keep " + file.Path + ": restoring a backup, recovering the quorum and rotating the root key require it")
	return nil
}
