package quorumcmd

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"time"

	"filippo.io/age"
	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/cli/cmdenv"
	"fleet/node/cli/display"
	"fleet/node/cli/hostconfig"
	"fleet/node/cluster/backup"
	"fleet/node/cluster/enrollment"
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/backups"
	"fleet/node/spec/nodeset"
	"fleet/node/system/config"
)

func backupRestoreCommand(env *cmdenv.Env) *cli.Command {
	return env.Leaf(&cli.Command{
		Name: "restore", ArgsUsage: "FILE", Usage: "restore the fleet from a backup after losing every voter",
		Description: `Restore a backup and make this host the only voter. If a voter survives with its log,
use "fleet quorum recover" instead, which loses less.

Run it as root, with the agent stopped, on a host that was in the fleet at the time
of the backup. A --with-keys backup also works on an empty machine, which becomes the
host that owned the keys.

Any copy of the current root key works, even an old or read-only one. Check this host's
clock first: it ranks the restore above all earlier ones.

Changes after the backup are lost: newer hosts must join again, removed hosts and
operators are back, and associations and secrets go back to their earlier versions.
Hosts apply those within seconds, unless you pause automation.

The files of a --with-files backup are restored too. Warnings name the software
packages, hardening content, advisory data and snapshots that the backup lacks.

--dry-run lists what the fleet goes back to. Run it while the agent still runs, to see
which hosts differ. With --root-key, it also makes the checks of a restore.

The fleet enters a new epoch, in which this host's signature alone authorizes commands
until you add voters. A lost voter that returns is fenced as soon as it reaches a host
or client that knows of the restore.

You are prompted for the passphrases of the backup (without --identity) and the root
key, or they are read from the files named by ` + cmdenv.BackupPassphraseFile + ` and
` + cmdenv.PassphraseFile + `.

Example:
  fleet backup restore acme.backup --identity backup.key --dry-run
  systemctl stop fleet
  fleet backup restore acme.backup --identity backup.key --root-key acme.key --pause-automation
  fleet agent --service
  fleet quorum add host2 host3 --root-key acme.key
  fleet backup resume

Exit codes: 0 success, 1 failed and the fleet is unchanged unless the error says otherwise,
4 wrong key or passphrase, 64 usage error`,
		Flags: cmdenv.Flags(identityFlag(), recoveryFlags("restore even if voters are reachable, the clock is implausible, or an unknown key signed the backup")),
	}, cmdenv.OneArg, cmdenv.WithFormatCheck(backupRestore))
}

func backupRestore(env *cmdenv.Env, c *cli.Context) error {
	cfg, err := hostconfig.Load(env, c)
	if err != nil {
		return err
	}
	o := enrollment.RestoreOptions{
		DataDir:        cfg.DataDir,
		Path:           c.Args().First(),
		By:             localAccount(env),
		Force:          opt.Force.Get(c),
		WithoutSecrets: opt.WithoutSecrets.Get(c),
		Now:            env.Now,
		Dial:           env.Dial,
	}

	// The root key is optional for a dry run, which then shows only the preview.
	usesRootKey := !cmdenv.Opt.DryRun.Get(c) || cmdenv.Opt.RootKey.IsSet(c)
	if usesRootKey {
		o.File, o.Root, err = env.OpenRootKeyWith(c, env.RootPassphrase)
		if err != nil {
			return err
		}
	}
	b, identities, err := openBackup(env, c, o.Path)
	if err != nil {
		return err
	}

	if b.HasFiles() {
		if err := checkReadableTwice(o.Path, "stored files"); err != nil {
			return err
		}
	}
	warnOfMissingFiles(env, b)

	if cmdenv.Opt.DryRun.Get(c) {
		if err := previewRestore(env, c, cfg, b); err != nil {
			return err
		}
		if !usesRootKey {
			warnUnproven(env, enrollment.DescribeUnproven(b, b.State().Trust()))
			env.Say("not checked: whether the voters changed after this backup; before a real restore, stop fleet and add --root-key to check that")
			return nil
		}
	}

	// A dry run with the root key continues, to make the checks of a real restore. confirmRecovery
	// then stops it with an error, which unlessDryRun turns into success.
	o.Backup = b
	o.Audit = func(to io.Writer) error { return copyAuditTrail(to, b, o.Path, identities) }
	o.Confirm = func(r *enrollment.Recoverable) error {
		showRestorable(env, r, b)
		question := fmt.Sprintf("Restore this backup and make %s the only voter of fleet %s?", r.NodeName, r.Fleet)
		return confirmRecovery(env, c, r, question)
	}
	done, err := enrollment.RestoreFleet(c.Context, o)
	if err != nil {
		return unlessDryRun(err)
	}

	// The fleet is restored, and works without the files, so their failure does not undo that.
	filesErr := restoreFiles(b, o.Path, cfg.DataDir, identities)
	printErr := printRecovered(env, c, cfg, o.File, done)
	warnOfBrokenSchedules(env, cfg, b)
	if filesErr != nil {
		return fleet.Errorf(fleet.Other, "the fleet is restored, but not all of its stored files: %v", filesErr).
			WithHint("fix the cause, move %s away and restore again; or start the agent, and store the files that fleet status names again",
				filepath.Join(cfg.DataDir, "quorum"))
	}
	return printErr
}

// checkReadableTwice fails if the backup is a pipe or a device. contents names what the second read extracts.
func checkReadableTwice(path, contents string) error {
	if info, err := os.Stat(path); err == nil && !info.Mode().IsRegular() {
		return fleet.Errorf(fleet.Invalid, "a backup with %s is read twice, so it must be a regular file", contents)
	}
	return nil
}

// copyAuditTrail reads the backup's file a second time, to extract the audit trail.
func copyAuditTrail(to io.Writer, b *backup.Backup, path string, identities []age.Identity) error {
	if err := checkReadableTwice(path, "an audit trail"); err != nil {
		return err
	}
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	copyErr := b.CopyAudit(to, f, identities...)
	return errors.Join(copyErr, f.Close())
}

// warnOfBrokenSchedules warns about restored backup schedules whose directory this host cannot use.
func warnOfBrokenSchedules(env *cmdenv.Env, cfg *config.Config, b *backup.Backup) {
	for _, s := range b.State().BackupSchedules() {
		if dirErr := backup.CheckDirectory(cfg.DataDir, s.Directory); dirErr != nil {
			env.WarningLines([]fleet.Warning{{
				Message: fmt.Sprintf("backup schedule %s was restored, but cannot run: %v", s.Name, dirErr),
				Remedy:  fleet.HintOf(dirErr),
			}})
		}
	}
}

// hostsKnownLocally returns the local agent's list of hosts, or nil if no agent of that fleet responds.
func hostsKnownLocally(c *cli.Context, cfg *config.Config, id fleet.ID) []fleet.LocalNode {
	local := client.OpenLocal(cfg.Socket)
	status, err := local.Status(c.Context)
	if err != nil || status.FleetId != id {
		return nil
	}
	list, err := local.Nodes(c.Context)
	if err != nil {
		return nil
	}
	return list.Nodes
}

func previewRestore(env *cmdenv.Env, c *cli.Context, cfg *config.Config, b *backup.Backup) error {
	current := hostsKnownLocally(c, cfg, b.State().Fleet().ID)

	lastChange := display.Date(fleet.InstantOf(b.State().LastStamp()))
	env.Say(fmt.Sprintf("fleet %s would go back to %s; whatever is not listed would be lost", b.State().Fleet().Name, lastChange))
	if len(current) == 0 {
		env.Say("no agent here has a list of the fleet's hosts, so hosts that joined or left after the backup are not marked")
	}

	items := backups.Preview(b, current, env.Now())
	t := display.NewTable("TYPE", "NAME", "AFTER THE RESTORE")
	for _, item := range items {
		t.Add(item.Type, item.Name, item.State)
	}
	names := operator.Map(items, func(i backups.Item) string { return i.Name })
	return env.Print(c, cmdenv.Result{Value: items, Names: names, Table: t.Write})
}

// showRestorable summarizes a backup, and warns about what a restore loses.
func showRestorable(env *cmdenv.Env, r *enrollment.Recoverable, b *backup.Backup) {
	hosts := display.Count(len(b.State().Nodes()), "host")
	signedAt := time.Unix(b.Signature.Made, 0).UTC().Format(time.RFC3339)
	sinceLastChange := env.Now().Sub(r.Written).Round(time.Second)
	fmt.Fprintf(env.Err, "backup        %s, signed by %s at %s\n", hosts, display.EscapeCell(b.Signer()), signedAt)
	fmt.Fprintf(env.Err, "last change   %s, %s ago\n", r.Written.UTC().Format(time.RFC3339), sinceLastChange)
	fmt.Fprintf(env.Err, "other voters  %s\n", display.EscapeCell(cmp.Or(voterStates(r.Voters), "none")))

	env.WarningLines([]fleet.Warning{{
		Message: "everything after the last change is lost: newer hosts must join again, and hosts and operators removed since then are restored",
	}, singleVoterWarning(r)})
	if b.SignedByOperator() {
		env.WarningLines([]fleet.Warning{{
			Message: fmt.Sprintf("the backup cannot show whether %s was removed later, and its signer chose both dates", b.Signer()),
			Remedy:  "if that key was revoked or stolen, restore a copy that you made before then",
		}})
	}
}

// warnUnproven lists the parts of the state whose origin cannot be verified, so that a single
// compromised voter could have added them.
func warnUnproven(env *cmdenv.Env, unproven []string) {
	if len(unproven) == 0 {
		return
	}
	for _, item := range unproven {
		env.WarningLines([]fleet.Warning{{Message: "cannot verify " + item}})
	}
	env.WarningLines([]fleet.Warning{{
		Message: "a compromised voter could have forged these, and hosts act on them unless automation is paused",
		Remedy:  "restore another backup if you doubt its signer; otherwise keep automation paused (--pause-automation) until you have removed what you do not recognize",
	}})
}

func backupResumeCommand(env *cmdenv.Env) *cli.Command {
	return env.Leaf(&cli.Command{
		Name: "resume", Usage: "resume automation after a restore or recovery",
		Description: `Show what changes when associations, windows and triggers run again and hosts get the
restored parameters, then resume them. It requires all permissions.

Before you resume, repeat the changes that the restore lost, for example with
"fleet apply" and "fleet param put". Hosts then never see the earlier versions.

Examples:
  fleet backup resume --dry-run
  fleet backup resume` + cmdenv.RequestExits,
		Flags: cmdenv.Flags([]cli.Flag{cmdenv.Opt.DryRun.Define("only show what would change")},
			cmdenv.YesFlag("skip the confirmation prompt"), cmdenv.OutputFlag(), cmdenv.ClientFlags(), cmdenv.TimeoutFlag()),
	}, cmdenv.NoArgs, cmdenv.Connected(backupResume))
}

func backupResume(env *cmdenv.Env, c *cli.Context, api *client.Client) error {
	plan, err := backups.PlanResume(c.Context, api)
	if err != nil {
		return err
	}
	paused := plan.PausedSince != 0

	t := display.NewTable("TYPE", "NAME", "HOSTS", "CHANGE")
	for _, change := range plan.Changes {
		t.Add(change.Type, change.Name, change.Hosts, change.Change)
	}
	names := operator.Map(plan.Changes, func(change fleet.ResumeChange) string { return change.Name })
	printErr := env.Print(c, cmdenv.Result{Value: plan, Names: names, Table: func(w io.Writer) {
		switch {
		case !paused:
			fmt.Fprintln(w, "automation is not paused")
		case len(plan.Changes) == 0:
			fmt.Fprintln(w, "no association or parameter changes on the hosts that answered")
		default:
			t.Write(w)
		}
	}})
	if len(plan.Unknown) > 0 {
		message := "unknown changes on " + nodeset.Fold(plan.Unknown) + ": these hosts did not respond"
		env.WarningLines([]fleet.Warning{{Message: message}})
	}
	if printErr != nil {
		return printErr
	}
	if !paused || cmdenv.Opt.DryRun.Get(c) {
		return nil
	}

	if err := env.ConfirmUnlessYes(c, "Resume automation?"); err != nil {
		return err
	}
	if err := backups.Resume(c.Context, api); err != nil {
		return err
	}
	env.Say("automation is resumed")
	return nil
}
