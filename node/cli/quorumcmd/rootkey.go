package quorumcmd

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/cli/cmdenv"
	"fleet/node/cli/display"
	"fleet/node/cli/hostconfig"
	"fleet/node/cluster/enrollment"
	"fleet/node/fleet"
	"fleet/node/operator/rootkeys"
	"fleet/node/operator/voters"
	"fleet/node/spec/nodeset"
)

// NewPassphraseFile is the variable that names a file with the passphrase of a new root key.
const NewPassphraseFile = "FLEET_NEW_ROOT_PASSPHRASE_FILE"

// RootKeyCommand returns "fleet root-key".
func RootKeyCommand(env *cmdenv.Env) *cli.Command {
	changeFlags := func(more ...cli.Flag) []cli.Flag {
		return cmdenv.Flags(more, []cli.Flag{
			opt.NewRootKey.Define("write the new root key to `FILE`"),
			opt.Passphrase.Define("encrypt the new key with a passphrase, prompted for or read from the file named by " + NewPassphraseFile),
		}, cmdenv.YesFlag("skip the confirmation prompt"), cmdenv.OutputFlag(), cmdenv.ClientFlags(), cmdenv.TimeoutFlag())
	}
	return &cli.Command{
		Name: "root-key", Category: cmdenv.CategoryNouns, Usage: "rotate or export the root key, or replace a lost one",
		Subcommands: []*cli.Command{
			env.Leaf(&cli.Command{
				Name: "status", Usage: "show the root key's fingerprint and any replacement in progress",
				Description: `Show the fingerprints of the current and former root keys, and which voters have
confirmed the replacement of a lost key.

Example:
  fleet root-key status` + cmdenv.RequestExits,
				Flags: cmdenv.ReadFlags(),
			}, cmdenv.NoArgs, cmdenv.Connected(rootKeyStatus)),
			env.Leaf(&cli.Command{
				Name: "rotate", Usage: "replace the root key with a new one, without downtime",
				Description: `Generate a new root key, and have the current one appoint it. Online hosts follow
within seconds, and others when they return. The old key then opens no emergency
shell, restores no backup and changes no voter. The new key also restores backups
that were made before the rotation.

All join tokens are revoked. Hosts that are too old to follow are listed first. If the
old key has a passphrase, the new one gets one too. If the command is interrupted,
keep both files and repeat it.

Examples:
  fleet root-key rotate --root-key acme.key --new-root-key acme-2.key --dry-run
  fleet root-key rotate --root-key acme.key --new-root-key acme-2.key

` + rootKeyHelp,
				Flags: changeFlags(cmdenv.RootKeyFlag(), cmdenv.Opt.DryRun.Define("only show what the rotation affects")),
			}, cmdenv.NoArgs, withNewRootKey(rootKeyRotate)),
			env.Leaf(&cli.Command{
				Name: "replace", Usage: "replace a lost root key, with the approval of all voters",
				Description: `Replace a lost root key in three steps:

  1. Run this command. It writes the new key, prints its public half, and exits with 1.
  2. As root on every voter, run "fleet root-key confirm" with that public key.
  3. After 72 hours, repeat this command. It has the effects of "fleet root-key rotate".

During the waiting period every host warns, and the old key can stop the replacement
with "fleet root-key veto".

Example:
  fleet root-key replace --new-root-key /media/usb/acme-2.key` + cmdenv.RequestExits,
				Flags: changeFlags(),
			}, cmdenv.NoArgs, withNewRootKey(rootKeyReplace)),
			env.Leaf(&cli.Command{
				Name: "confirm", ArgsUsage: "[PUBLICKEY]", Usage: "confirm the replacement of a lost root key on this voter",
				Description: `Start this voter's waiting period of 72 hours for the public key that
"fleet root-key replace" printed. Run it as root on each voter. Once all have waited,
the holder of that key controls the fleet.

Examples:
  fleet root-key confirm ed25519:Xq3v...
  fleet root-key confirm --withdraw

Exit codes: 0 success, 1 failed, 4 not root, 64 usage error`,
				Flags: cmdenv.Flags([]cli.Flag{opt.Withdraw.Define("withdraw this voter's confirmation")},
					cmdenv.SocketFlag(), cmdenv.OutputFlag()),
			}, cmdenv.OptionalArg, cmdenv.WithFormatCheck(rootKeyConfirm)),
			env.Leaf(&cli.Command{
				Name: "veto", Usage: "stop the replacement of a root key that is not lost",
				Description: `Cancel the confirmations of all voters. Someone had root on the voters that confirmed:
if you do not know who, treat those voters as compromised.

Example:
  fleet root-key veto --root-key /media/usb/acme.key

` + rootKeyHelp,
				Flags: cmdenv.Flags([]cli.Flag{cmdenv.RootKeyFlag()}, cmdenv.ClientFlags(), cmdenv.TimeoutFlag()),
			}, cmdenv.NoArgs, withRootKey(rootKeyVeto)),
			rootKeyExportCommand(env),
		},
	}
}

func rootKeyStatus(env *cmdenv.Env, c *cli.Context, api *client.Client) error {
	status, err := rootkeys.Describe(c.Context, api)
	if err != nil {
		return err
	}

	slices.SortFunc(status.Voters, func(a, b fleet.RootKeyVoter) int { return nodeset.Compare(a.Name, b.Name) })
	return env.Print(c, cmdenv.Result{Value: status, Names: []string{status.Fingerprint}, Table: func(w io.Writer) {
		display.WriteProperties(w, "root key", status.Fingerprint, "former keys", strings.Join(status.Former, ", "))
		hasConfirmed := func(v fleet.RootKeyVoter) bool { return v.Key != "" }
		if !slices.ContainsFunc(status.Voters, hasConfirmed) { // no replacement is in progress
			return
		}

		t := display.NewTable("VOTER", "CONFIRMED KEY", "APPROVES FROM")
		for _, v := range status.Voters {
			if v.Error != "" {
				v.Key = "unknown: no answer"
			}
			t.Add(v.Name, cmp.Or(v.Key, "none"), display.Date(v.Due))
		}
		fmt.Fprintln(w)
		t.Write(w)
	}})
}

// A rootKeyAction makes the key in --new-root-key the root key. changed is false if it already was.
type rootKeyAction func(*cmdenv.Env, *cli.Context, *rootkeys.Change) (changed bool, _ error)

// withNewRootKey adds the steps that rotate and replace share: it checks the new key's path,
// connects, runs action, and prints the outcome.
func withNewRootKey(action rootKeyAction) cmdenv.Action {
	return func(env *cmdenv.Env, c *cli.Context) error {
		path := opt.NewRootKey.Get(c)
		if path == "" {
			return cmdenv.Usagef("--new-root-key is required").WithHint("name a new file, preferably on removable media")
		}

		// Skip this check if the user cannot read the host's configuration.
		if cfg, err := hostconfig.Load(env, c); err == nil {
			if err := enrollment.CheckRootKeyPath(cfg.DataDir, path); err != nil {
				return err
			}
		}

		return env.WithClient(c, func(api *client.Client) error {
			change := &rootkeys.Change{
				API:        api,
				Now:        env.Now,
				Warn:       env.WarningLines,
				Path:       path,
				Passphrase: newRootPassphrase(env, opt.Passphrase.Get(c)),
				Confirm:    func(impact *rootkeys.Impact) error { return confirmRootChange(env, c, api, impact) },
			}

			changed, err := action(env, c, change)
			switch {
			case err != nil:
				return unlessDryRun(err)
			case changed:
				env.Say(path + " is now the root key: copy it to a safe place, then create a backup")
			default:
				env.Say(path + " is already the root key")
			}
			return rootKeyStatus(env, c, api)
		})
	}
}

// newRootPassphrase returns the function that supplies the passphrase of the new root key, to
// create its file or to open an existing one. A new file gets no passphrase unless wanted is set
// or a variable names a passphrase file.
func newRootPassphrase(env *cmdenv.Env, wanted bool) func(create bool) ([]byte, error) {
	variable := NewPassphraseFile
	if env.Getenv(variable) == "" && env.Getenv(cmdenv.PassphraseFile) != "" {
		variable = cmdenv.PassphraseFile
	}

	return func(create bool) ([]byte, error) {
		switch {
		case !create:
			return env.PassphraseOf("the new root key", variable)
		case wanted || env.Getenv(variable) != "":
			return env.NewPassphraseOf("the new root key", variable)
		}
		return nil, nil
	}
}

func confirmRootChange(env *cmdenv.Env, c *cli.Context, api *client.Client, impact *rootkeys.Impact) error {
	if len(impact.Offline) > 0 {
		env.WarningLines([]fleet.Warning{{
			Message: "offline: " + nodeset.Fold(impact.Offline) +
				"; these hosts accept the old key until they reconnect, and then switch to the new one",
		}})
	}
	if impact.Activations > 0 {
		env.WarningLines([]fleet.Warning{{
			Message: display.Count(impact.Activations, "join token") + " will be revoked",
			Remedy:  "afterwards, create new ones: fleet activation create",
		}})
	}

	if cmdenv.Opt.DryRun.Get(c) {
		env.Say("dry run: the root key can be rotated; nothing was changed")
		return errDryRun
	}
	return env.ConfirmUnlessYes(c, fmt.Sprintf("Replace the root key of fleet %s?", api.FleetName()))
}

func rootKeyRotate(env *cmdenv.Env, c *cli.Context, change *rootkeys.Change) (bool, error) {
	file, root, err := env.OpenRootKeyWith(c, env.RootPassphrase)
	if err != nil {
		return false, err
	}

	// If the old key has a passphrase, the new one gets one even without --passphrase.
	change.Passphrase = newRootPassphrase(env, file.Sealed || opt.Passphrase.Get(c))
	return change.Rotate(c.Context, file, root)
}

func rootKeyReplace(env *cmdenv.Env, c *cli.Context, change *rootkeys.Change) (bool, error) {
	changed, err := change.Replace(c.Context)
	if !errors.Is(err, rootkeys.ErrNotApproved) {
		return changed, err
	}

	// The user needs the public key to run "fleet root-key confirm" on each voter.
	key := change.Key().Text()
	printErr := env.Print(c, cmdenv.Result{
		Value: fleet.RootKeyConfirmation{Key: key},
		Names: []string{key},
		Table: func(w io.Writer) { fmt.Fprintln(w, key) },
	})
	return changed, cmp.Or(printErr, err)
}

func rootKeyConfirm(env *cmdenv.Env, c *cli.Context) error {
	key := c.Args().First()
	hasKey := key != "" // a request without a key withdraws the confirmation
	if hasKey == opt.Withdraw.Get(c) {
		return cmdenv.Usagef("specify either a public key or --withdraw")
	}
	if hasKey {
		if _, err := fleet.ParsePublicKey(key); err != nil {
			return cmdenv.Usagef("%s", err).WithHint("copy the entire key that \"fleet root-key replace\" printed")
		}
	}

	done, err := env.Local(c).ConfirmRootKey(c.Context, fleet.ConfirmRootKeyRequest{Key: key})
	if err != nil {
		return err
	}
	return env.Print(c, cmdenv.Result{Value: done, Names: []string{done.Key}, Table: func(w io.Writer) {
		if done.Key == "" {
			fmt.Fprintln(w, "this voter has no confirmation")
		} else {
			fmt.Fprintf(w, "this voter approves the new root key from %s\n", display.Date(done.Due))
		}
	}})
}

func rootKeyVeto(env *cmdenv.Env, c *cli.Context, r *voters.Change) error {
	if err := rootkeys.Veto(c.Context, r); err != nil {
		return err
	}
	fmt.Fprintln(env.Out, "all confirmations so far are cancelled; list them with: fleet audit ls --action "+fleet.ActionConfirmRoot)
	return nil
}
