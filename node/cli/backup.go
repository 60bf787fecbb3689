package cli

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"slices"
	"strings"
	"time"

	"filippo.io/age"
	"github.com/urfave/cli/v2"

	"fleet/node/cluster/backup"
	"fleet/node/cluster/enrol"
	"fleet/node/fleet"
	"fleet/node/operator/backups"
	"fleet/node/spec/nodeset"
	"fleet/node/system/config"
)

// BackupPassphraseFile is the variable that names a file with the passphrase of
// backups.
const BackupPassphraseFile = "FLEET_BACKUP_PASSPHRASE_FILE"

func (e *env) backupCommand() *cli.Command {
	return &cli.Command{
		Name: "backup", Aliases: []string{"backups"}, Category: categoryNouns, Usage: "what was decided, in a file outside of the fleet",
		Subcommands: []*cli.Command{
			leaf(&cli.Command{
				Name: "create", ArgsUsage: "FILE", Usage: "write a backup of what the fleet has decided",
				Description: `It holds hosts, labels, operators, activations, saved targets, commands and their
outcomes; not the output of commands, and no private key unless --with-keys says
so: then the keys of this host, a voter's, with which an empty machine can become
it again. Who opens such a backup has stolen that voter. It is encrypted, to
those who hold the key of a --recipient or to a passphrase, and signed with your
operator key. FILE is new: nothing is overwritten.

A recipient is an age public key ("fleet backup keygen" makes one); its private key
is not needed here, so that no machine that makes backups can read them. Without one a
passphrase is asked for, or read from the file that ` + BackupPassphraseFile + `
names. To restore a backup the root key is needed as well.

Examples:
  fleet backup create acme-2026-11-26.backup --recipient age1qyqszq...
  fleet backup create voter1.backup --recipient age1qyqszq... --with-keys
  fleet backup create /mnt/safe/acme.backup --recipients-file /etc/fleet/backup.pub

Exit codes: 0 done, 1 the request failed, 3 no quorum, 4 not allowed, 64 usage`,
				Flags: flags(recipientFlags(), []cli.Flag{
					&cli.BoolFlag{Name: "with-keys", Usage: "put the private keys of this host, a voter, into it; needs a recipient"},
				}, dataDirFlags(), outputFlag(), staleFlag(), clientFlags(), waitFlag()),
			}, 1, 1, formChecked(e.backupCreate)),
			leaf(&cli.Command{
				Name: "keygen", ArgsUsage: "FILE", Usage: "make the key that opens backups, and show its public half",
				Description: `FILE is for the private key, as "age-keygen" writes it. Keep it with the root key,
not on a host of the fleet: who has it reads every backup, and without it none can
be restored. What is printed is the recipient. A FILE that has a key is left as it
is, and its public half shown.

Examples:
  fleet backup keygen /media/usb/backup.key
  fleet backup create acme.backup --recipient "$(fleet backup keygen /media/usb/backup.key)"

Exit codes: 0 done, or it was there already, 1 it failed, 64 usage`,
			}, 1, 1, e.backupKeygen),
			leaf(&cli.Command{
				Name: "inspect", Aliases: []string{"show"}, ArgsUsage: "FILE", Usage: "verify a backup and say what it holds",
				Description: `All of it is read and every signature in it is checked, as a restore would: that
the root key of the fleet that is shown began it, and that an operator or a voter
of that fleet made it. No host is asked. Without --identity the passphrase is asked for, or read from the
file that ` + BackupPassphraseFile + ` names.

Examples:
  fleet backup inspect acme.backup --identity backup.key
  fleet backup inspect acme.backup -o json

Exit codes: 0 it is whole, 1 it is damaged, not there or signed by a stranger, 4 the key or passphrase
does not open it, 64 usage`,
				Flags: flags(identityFlag(), outputFlag()),
			}, 1, 1, formChecked(e.backupInspect)),
			leaf(&cli.Command{
				Name: "restore", ArgsUsage: "FILE", Usage: "make this host decide alone from a backup, when every voter is lost",
				Description: `Where a voter is left with its log, "fleet quorum recover" loses less.

It runs as root, with the agent stopped, where the root key is: on a host that
was of the fleet when the backup was made, or, with a backup that was made with
--with-keys, on an empty machine, which then is the host of those keys. It has to
answer at the address that the fleet knows that host by.

What was decided after the backup is lost: hosts that joined later have to join
again; hosts and operators that were removed later are back, and have to be
removed again; commands that were sent later are not known any more. The fleet
enters a new epoch, in which this host alone votes and one signature makes a
ticket, until others are made voters again. The lost voters are fenced off: if
they come back, no host believes them.

Without --identity the passphrase of the backup is asked for, or read from the
file that ` + BackupPassphraseFile + ` names; that of the root key likewise from
` + PassphraseFile + `.

Example:
  systemctl stop fleet
  fleet backup restore acme.backup --identity backup.key --root-key /media/usb/acme.key
  systemctl start fleet
  fleet quorum add host2 host3 --root-key /media/usb/acme.key

Exit codes: 0 done, 1 it failed and the fleet is as it was, 4 the key or passphrase
does not open the backup, 64 usage`,
				Flags: flags(identityFlag(), []cli.Flag{
					rootKeyFlag(),
					&cli.BoolFlag{Name: "force", Usage: "also if voters answer, or a stranger signed the backup"},
				}, yesFlag("do not ask"), dataDirFlags(), outputFlag()),
			}, 1, 1, formChecked(e.backupRestore)),
			e.backupScheduleCommand(),
		},
	}
}

// backupKeygen makes a recipient's key.
func (e *env) backupKeygen(c *cli.Context) error {
	path := c.Args().First()
	e.sent = true // what is wrong from here on is wrong with the file
	recipient, created, err := backups.GenerateKey(path, e.now())
	if err != nil {
		return err
	}
	if created {
		e.say(path + " opens the backups: keep it off the fleet's hosts, with the root key")
	} else {
		e.say(path + " has a key already")
	}
	fmt.Fprintln(e.out, recipient)
	return nil
}

// dataDirFlags name the data directory of this host.
func dataDirFlags() []cli.Flag {
	return []cli.Flag{
		&cli.StringFlag{Name: "config", Usage: "`FILE` instead of " + config.DefaultFile},
		&cli.StringFlag{Name: "data-dir", Usage: "`DIR` with the host's data (default: the configuration's)"},
	}
}

// recipientFlags say who can open a backup.
func recipientFlags() []cli.Flag {
	return []cli.Flag{
		&cli.StringSliceFlag{Name: "recipient", Aliases: []string{"r"}, Usage: "age public `KEY` that can open it; may be repeated"},
		&cli.StringFlag{Name: "recipients-file", Aliases: []string{"R"}, Usage: "`FILE` with such keys, one in a line"},
	}
}

func identityFlag() []cli.Flag {
	return []cli.Flag{&cli.StringFlag{Name: "identity", Aliases: []string{"i"}, Usage: "`FILE` with the age private key that opens it"}}
}

func (e *env) backupPrint(c *cli.Context, info *backups.Info) error {
	return e.print(c, result{value: info, names: []string{info.File}, table: func(w io.Writer) {
		by := string(info.Operator)
		if info.Voter != "" {
			by = fmt.Sprintf("%s, a voter, by a schedule of %s", info.Voter, by)
		}
		if !info.KnownKey {
			by += "  (a key that the fleet did not know as an operator's or a voter's)"
		}
		properties(w, "backup", info.File, "size", size(uint64(info.Size)), "fleet", info.FleetName+"  "+string(info.FleetId), "signed by", by,
			"made", date(info.Made), "last change", date(info.LastChange), "log index", fmt.Sprint(info.LogIndex),
			"trust", fmt.Sprintf("version %d, epoch %d", info.Trust, info.Epoch), "voters", nodeset.Fold(info.Voters),
			"keys of", info.Keys, "holds", strings.Join([]string{
				count(info.Hosts, "host"), count(info.Operators, "operator"), count(info.Targets, "saved target"), count(info.Commands, "command"),
			}, ", "))
	}})
}

func (e *env) backupCreate(c *cli.Context) error {
	path := c.Args().First()
	if c.Bool("with-keys") && c.String("recipients-file") == "" && len(c.StringSlice("recipient")) == 0 {
		return usagef("--with-keys needs a recipient: a passphrase can be guessed").WithHint("--recipient KEY")
	}
	recipients, err := e.recipients(c)
	if err != nil {
		return err
	}
	if _, err := os.Lstat(path); err == nil {
		return fleet.Errorf(fleet.Conflict, "%s is there already", path).WithHint("name a new one: nothing is overwritten")
	} else if !errors.Is(err, fs.ErrNotExist) {
		return fleet.Errorf(fleet.Invalid, "write the backup: %w", err)
	}
	cred, _, err := e.credential(c)
	if err != nil {
		return err
	}
	var keys map[string][]byte
	if c.Bool("with-keys") {
		cfg, err := e.hostConfig(c)
		if err != nil {
			return err
		}
		if keys, err = enrol.Kept(cfg.DataDir, cred.Fleet); err != nil {
			return err
		}
	}
	api, end, err := e.connectWithin(c)
	if err != nil {
		return err
	}
	defer end()
	info, err := backups.Create(c.Context, api, cred, path, keys, recipients, e.now())
	if err != nil {
		return err
	}
	return e.backupPrint(c, info)
}

// namedRecipients is who the flags say can open a backup; nil if they do not.
func namedRecipients(c *cli.Context) ([]age.Recipient, error) {
	return backups.Recipients(c.StringSlice("recipient"), c.String("recipients-file"))
}

// recipients is who can open the backup.
func (e *env) recipients(c *cli.Context) ([]age.Recipient, error) {
	if all, err := namedRecipients(c); err != nil || len(all) > 0 {
		return all, err
	}
	phrase, err := e.backupPassphrase(true)
	if err != nil {
		return nil, err
	}
	r, err := age.NewScryptRecipient(string(phrase))
	if err != nil {
		return nil, fmt.Errorf("passphrase: %w", err)
	}
	return []age.Recipient{r}, nil
}

// backupPassphrase is that of a backup: of a new one it is asked for twice.
func (e *env) backupPassphrase(fresh bool) ([]byte, error) {
	path := e.getenv(BackupPassphraseFile)
	if path == "" && !e.inTTY {
		flag := "--identity"
		if fresh {
			flag = "--recipient"
		}
		return nil, usagef("what opens the backup?").
			WithHint("%s, or put the passphrase into a file and name that in %s", flag, BackupPassphraseFile)
	}
	if fresh {
		return e.newPassphraseOf("the backup", BackupPassphraseFile)
	}
	return e.passphraseOf("the backup", BackupPassphraseFile)
}

// identities is what opens a backup.
func (e *env) identities(c *cli.Context) ([]age.Identity, error) {
	if path := c.String("identity"); path != "" {
		return backups.Identities(path)
	}
	phrase, err := e.backupPassphrase(false)
	if err != nil {
		return nil, err
	}
	return backups.PassphraseIdentity(phrase)
}

// openBackup reads and verifies a backup.
func (e *env) openBackup(c *cli.Context, path string) (_ *backup.Backup, err error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, fleet.Errorf(fleet.NotFound, "%w", err)
	}
	defer func() { err = errors.Join(err, f.Close()) }()
	ids, err := e.identities(c)
	if err != nil {
		return nil, err
	}
	e.sent = true // what is wrong from here on is wrong with the file
	return backup.Read(f, ids...)
}

func (e *env) backupInspect(c *cli.Context) error {
	path := c.Args().First()
	b, err := e.openBackup(c, path)
	if err != nil {
		return err
	}
	info, err := backups.Describe(path, b)
	if err != nil {
		return err
	}
	slices.Sort(info.Voters)
	if err := e.backupPrint(c, info); err != nil || info.KnownKey {
		return err
	}
	return fleet.Errorf(fleet.Other, "it is signed by %s with a key that the fleet did not know as an operator's or a voter's", info.Operator).
		WithHint("find out who made it before you rely on it")
}

func (e *env) backupRestore(c *cli.Context) error {
	cfg, err := e.hostConfig(c)
	if err != nil {
		return err
	}
	file, root, err := e.openRootKey(c)
	if err != nil {
		return err
	}
	b, err := e.openBackup(c, c.Args().First())
	if err != nil {
		return err
	}
	done, err := enrol.RestoreFleet(c.Context, enrol.RestoreOptions{
		DataDir: cfg.DataDir, Backup: b, Root: root, File: file, Force: c.Bool("force"), Now: e.now, Dial: e.dial,
		Confirm: func(r *enrol.Recoverable) error {
			e.showRestorable(r, b)
			return e.confirmUnlessYes(c, fmt.Sprintf("Make %s the only voter of the fleet %s, from this backup?", r.NodeName, r.Fleet))
		},
	})
	if err != nil {
		return err
	}
	err = e.recovered(c, cfg, file, done)
	for _, s := range b.State().BackupSchedules() {
		if dirErr := backup.CheckDirectory(cfg.DataDir, s.Directory); dirErr != nil {
			e.warningLines([]fleet.Warning{{
				Message: fmt.Sprintf("the schedule of backups %s came along, and none is made now: %v", s.Name, dirErr), Remedy: fleet.HintOf(dirErr),
			}})
		}
	}
	return err
}

// showRestorable says what a backup brings back and what is lost.
func (e *env) showRestorable(r *enrol.Recoverable, b *backup.Backup) {
	fmt.Fprintf(e.err, "backup        %s, signed by %s at %s\n", count(len(b.State().Nodes()), "host"), b.Signature.Operator,
		time.Unix(b.Signature.Made, 0).UTC().Format(time.RFC3339))
	fmt.Fprintf(e.err, "last change   %s, %s ago\n", r.Written.UTC().Format(time.RFC3339), e.now().Sub(r.Written).Round(time.Second))
	fmt.Fprintf(e.err, "other voters  %s\n", escapeCell(voterStates(r.Voters)))
	e.warningLines([]fleet.Warning{{
		Message: "what was decided after the last change is lost: later hosts have to join again, hosts and operators that were removed later are back",
	}, aloneWarning(r)})
}
