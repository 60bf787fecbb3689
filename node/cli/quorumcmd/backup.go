package quorumcmd

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"slices"
	"strings"

	"filippo.io/age"
	"github.com/urfave/cli/v2"

	"fleet/node/cli/cmdenv"
	"fleet/node/cli/display"
	"fleet/node/cli/hostconfig"
	"fleet/node/cluster/backup"
	"fleet/node/cluster/enrollment"
	"fleet/node/fleet"
	"fleet/node/lib/passphrase"
	"fleet/node/operator/agekeys"
	"fleet/node/operator/backups"
	"fleet/node/spec/nodeset"
	"fleet/node/system/config"
)

// BackupCommand returns "fleet backup".
func BackupCommand(env *cmdenv.Env) *cli.Command {
	return &cli.Command{
		Name: "backup", Aliases: []string{"backups"}, Category: cmdenv.CategoryNouns, Usage: "back up and restore fleet state",
		Subcommands: []*cli.Command{
			env.Leaf(&cli.Command{
				Name: "create", ArgsUsage: "FILE", Usage: "write a backup of the fleet state",
				Description: `Back up hosts, people, secrets, all definitions, and commands with their results, but
not their output. --with-audit adds the audit trail, and --with-files adds software
packages, hardening content and advisory data. FILE must not exist.
The backup is signed with your operator key, encrypted to each --recipient or with
a passphrase, and read back before it gets its name.

Private keys are excluded unless you pass --with-keys, which adds this voter's host key
so that you can restore it on an empty machine. Anyone who can decrypt such a backup
can impersonate that host.

A recipient is an age public key (see "fleet backup keygen"); its private key is not
needed to create backups. Without one, you are prompted for a passphrase, or it is
read from the file named by ` + cmdenv.BackupPassphraseFile + `.
Restoring a backup also requires the root key.

Examples:
  fleet backup create acme-2026-11-26.backup --recipient age1qyqszq...
  fleet backup create voter1.backup --recipient age1qyqszq... --with-keys --with-files
  fleet backup create /mnt/safe/acme.backup --recipients-file /etc/fleet/backup.pub` + cmdenv.RequestExits,
				Flags: cmdenv.Flags(recipientFlags(), []cli.Flag{
					opt.WithKeys.Define("include this voter's host key; requires a recipient"),
					withAuditFlag(), withFilesFlag(),
				}, dataDirFlags(), cmdenv.OutputFlag(), cmdenv.StaleFlag(), cmdenv.ClientFlags(), cmdenv.WaitFlag()),
			}, cmdenv.OneArg, cmdenv.WithFormatCheck(backupCreate)),
			env.Leaf(&cli.Command{
				Name: "keygen", ArgsUsage: "FILE", Usage: "generate a key for backups or recordings and print its public key",
				Description: `Write an age private key to FILE, in "age-keygen" format, and print its public key
(the recipient). If FILE already holds a key, only print its public key.

Store FILE with the root key, not on a fleet host. It decrypts every backup or
recording encrypted to it, and they are unreadable without it.

Examples:
  fleet backup keygen /media/usb/backup.key
  fleet backup create acme.backup --recipient "$(fleet backup keygen /media/usb/backup.key)"

Exit codes: 0 success or key already exists, 1 failed, 64 usage error`,
			}, cmdenv.OneArg, backupKeygen),
			env.Leaf(&cli.Command{
				Name: "inspect", Aliases: []string{"show"}, ArgsUsage: "FILE", Usage: "verify a backup and show its contents",
				Description: `Read the whole backup and verify its signatures, as a restore does: the state must
originate from the root key of the fleet shown, and an operator or voter of that
fleet must have signed it. No host is contacted.

Without --identity, you are prompted for the passphrase, or it is read from the file
named by ` + cmdenv.BackupPassphraseFile + `.

Examples:
  fleet backup inspect acme.backup --identity backup.key
  fleet backup inspect acme.backup -o json

Exit codes: 0 valid, 1 damaged, missing or signed by an unknown key,
4 wrong key or passphrase, 64 usage error`,
				Flags: cmdenv.Flags(identityFlag(), cmdenv.OutputFlag()),
			}, cmdenv.OneArg, cmdenv.WithFormatCheck(backupInspect)),
			backupRestoreCommand(env),
			backupResumeCommand(env),
			backupScheduleCommand(env),
		},
	}
}

// backupKeygen generates an age key and prints its recipient.
func backupKeygen(env *cmdenv.Env, c *cli.Context) error {
	path := c.Args().First()
	if path == "-" {
		return cmdenv.Usagef("the key cannot be written to stdout, which gets its public key").WithHint("specify a file name")
	}

	env.Sent = true // later errors concern the file and are not usage errors
	recipient, created, err := agekeys.GenerateKey(path, env.Now())
	if err != nil {
		return err
	}
	if created {
		env.Say(path + " decrypts the backups or recordings encrypted to this key: store it with the root key, not on a fleet host")
	} else {
		env.Say(path + " already contains a key")
	}
	fmt.Fprintln(env.Out, recipient)
	return nil
}

// dataDirFlags name the data directory of this host.
func dataDirFlags() []cli.Flag {
	return []cli.Flag{
		hostconfig.Opt.Config.Define("configuration `FILE` to use instead of " + config.DefaultFile),
		hostconfig.Opt.DataDir.Define("data directory `DIR` (default: from the configuration)"),
	}
}

// recipientFlags returns the flags that set a backup's encryption recipients.
func recipientFlags() []cli.Flag {
	return []cli.Flag{
		opt.Recipient.Define("encrypt to the age public `KEY`; may be repeated", "r"),
		opt.RecipientsFile.Define("`FILE` with age public keys, one per line", "R"),
	}
}

func withAuditFlag() cli.Flag {
	return opt.WithAudit.Define("include the audit trail")
}

func withFilesFlag() cli.Flag {
	return opt.WithFiles.Define("include software packages, hardening content and advisory data")
}

func identityFlag() []cli.Flag {
	return []cli.Flag{cmdenv.Opt.Identity.Define("`FILE` with the age private key that decrypts the backup", "i")}
}

func backupPrint(env *cmdenv.Env, c *cli.Context, info *backups.Info) error {
	if info.ResultsProblem != "" {
		env.WarningLines([]fleet.Warning{{
			Message: "the backup is incomplete: " + info.ResultsProblem,
			Remedy:  "a restore works without them; to include them, start any offline voters and create another backup",
		}})
	}

	return env.Print(c, cmdenv.Result{Value: info, Names: []string{info.File}, Table: func(w io.Writer) {
		by := string(info.Operator)
		if info.Voter != "" {
			by = fmt.Sprintf("%s, a voter, by a schedule of %s", info.Voter, by)
		}
		if !info.KnownKey {
			by += "  (a key that the fleet did not know as an operator's or a voter's)"
		}

		also := fmt.Sprintf("documents: %d, parameters: %d, secrets: %d, grants: %d, baselines: %d, compliance rules: %d, recording policies: %d",
			info.Documents, info.Parameters, info.Secrets, info.Grants, info.Baselines, info.Rules, info.RecordingPolicies)
		trail := "not included"
		if info.AuditTrail {
			trail = "included"
		}

		display.WriteProperties(w,
			"backup", info.File,
			"size", display.Size(uint64(info.Size)),
			"fleet", info.FleetName+"  "+string(info.FleetId),
			"signed by", by,
			"made", display.Date(info.Made),
			"last change", display.Date(info.LastChange),
			"log index", fmt.Sprint(info.LogIndex),
			"trust", fmt.Sprintf("version %d, epoch %d", info.Trust, info.Epoch),
			"voters", nodeset.Fold(info.Voters),
			"keys of", info.Keys,
			"holds", backupContents(info),
			"also holds", also,
			"audit trail", trail,
			"files of", fleet.FewOf(info.FilesIncluded),
			"no files of", fleet.FewOf(info.FilesNotIncluded))
	}})
}

// backupContents lists how many objects of each type a backup holds.
func backupContents(info *backups.Info) string {
	counts := []string{
		display.Count(info.Hosts, "host"),
		display.Count(info.Operators, "operator"),
		display.Count(info.Targets, "saved target"),
		display.Count(info.Commands, "command"),
	}

	addIfAny := func(n int, noun string) {
		if n > 0 {
			counts = append(counts, display.Count(n, noun))
		}
	}
	addIfAny(info.Roles, "role")
	addIfAny(info.Leases, "lease")
	addIfAny(info.Windows, "window")
	addIfAny(info.Associations, "association")
	addIfAny(info.Runbooks, "runbook")
	addIfAny(info.Freezes, "freeze")
	addIfAny(info.Notifications, "notification")
	addIfAny(info.Providers, "identity provider")
	return strings.Join(counts, ", ")
}

func backupCreate(env *cmdenv.Env, c *cli.Context) error {
	path := c.Args().First()
	if path == "-" {
		return cmdenv.Usagef("a backup cannot be written to stdout, because it is read back to verify it").
			WithHint("specify a file name, and copy the file afterward")
	}
	if opt.WithKeys.Get(c) && opt.RecipientsFile.Get(c) == "" && len(opt.Recipient.Get(c)) == 0 {
		return cmdenv.Usagef("--with-keys requires a recipient, because a passphrase can be guessed").WithHint("use --recipient KEY")
	}
	recipients, err := backupRecipients(env, c)
	if err != nil {
		return err
	}

	if _, err := os.Lstat(path); err == nil {
		return fleet.Errorf(fleet.Conflict, "%s already exists", path).WithHint("choose a new file name; existing files are never overwritten")
	} else if !errors.Is(err, fs.ErrNotExist) {
		return fleet.Errorf(fleet.Invalid, "write the backup: %w", err)
	}

	cred, _, err := env.UnlockedCredential(c)
	if err != nil {
		return err
	}
	var keys map[string][]byte
	if opt.WithKeys.Get(c) {
		cfg, err := hostconfig.Load(env, c)
		if err != nil {
			return err
		}
		keys, err = enrollment.BackupParts(cfg.DataDir, cred.Fleet)
		if errors.Is(err, enrollment.ErrNotEnrolled) {
			return fleet.Errorf(fleet.KindOf(err), "--with-keys: %w", err).WithHint("run this command as root on a voter, or omit --with-keys")
		}
		if err != nil {
			return err
		}
	}

	api, end, err := env.ConnectWithin(c)
	if err != nil {
		return err
	}
	defer end()
	extras := backups.Extras{Keys: keys, Audit: opt.WithAudit.Get(c), Files: opt.WithFiles.Get(c)}
	info, err := backups.Create(c.Context, api, cred, path, extras, recipients, env.Now())
	if err != nil {
		return err
	}

	if info.AuditProblem != "" {
		env.WarningLines([]fleet.Warning{{
			Message: "the audit trail in the backup is incomplete: " + info.AuditProblem,
			Remedy:  "fleet audit verify",
		}})
	}
	if !extras.Files && len(info.FilesNotIncluded) > 0 {
		noteFilesNotIncluded(env, c, api)
	}
	if err := backupPrint(env, c, info); err != nil {
		return err
	}

	if info.FilesProblem != "" {
		return fleet.Errorf(fleet.Other, "%s was written, but %s", path, info.FilesProblem).
			WithHint("create another backup after you have fixed that")
	}
	return nil
}

// namedRecipients returns the recipients given by flags, or nil if there are none.
func namedRecipients(c *cli.Context) ([]age.Recipient, error) {
	all, err := backups.Recipients(opt.Recipient.Get(c), opt.RecipientsFile.Get(c))
	if err == nil {
		return all, nil
	}

	for _, key := range opt.Recipient.Get(c) {
		if _, statErr := os.Stat(key); statErr == nil {
			return nil, fleet.Errorf(fleet.KindOf(err), "%w", err).
				WithHint("--recipient takes a key; for a file, use --recipients-file %s", key)
		}
	}
	return all, err
}

// backupRecipients returns the recipients given by flags, or else one derived from a passphrase.
func backupRecipients(env *cmdenv.Env, c *cli.Context) ([]age.Recipient, error) {
	named, err := namedRecipients(c)
	if err != nil {
		return nil, err
	}
	if len(named) > 0 {
		return named, nil
	}

	phrase, err := env.BackupPassphrase(true)
	if err != nil {
		return nil, err
	}
	r, err := passphrase.Recipient(phrase)
	if err != nil {
		return nil, fmt.Errorf("passphrase: %w", err)
	}
	return []age.Recipient{r}, nil
}

// openBackup reads and verifies a backup. It also returns the identities that decrypted it.
func openBackup(env *cmdenv.Env, c *cli.Context, path string) (b *backup.Backup, ids []age.Identity, err error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, nil, fleet.Errorf(fleet.NotFound, "%w", err)
	}
	defer func() { err = errors.Join(err, f.Close()) }()
	if ids, err = env.Identities(c); err != nil {
		return nil, nil, err
	}
	env.Sent = true // from here on, an Invalid error means a bad file, not a usage error
	b, err = backup.Read(f, ids...)
	return b, ids, err
}

func backupInspect(env *cmdenv.Env, c *cli.Context) error {
	path := c.Args().First()
	b, _, err := openBackup(env, c, path)
	if err != nil {
		return err
	}
	info, err := backups.Describe(path, b)
	if err != nil {
		return err
	}

	slices.Sort(info.Voters)
	warnUnproven(env, enrollment.DescribeUnproven(b, b.State().Trust()))
	if err := backupPrint(env, c, info); err != nil {
		return err
	}

	if !info.KnownKey {
		return fleet.Errorf(fleet.Other,
			"the backup was signed by %s with a key that did not belong to an operator or voter of the fleet", info.Operator).
			WithHint("find out who created it before you rely on it")
	}
	return nil
}
