package quorumcmd

import (
	"fmt"
	"io"
	"slices"
	"strings"

	"filippo.io/age"
	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/cli/cmdenv"
	"fleet/node/cli/defverbs"
	"fleet/node/cli/display"
	"fleet/node/cli/flagdef"
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/backups"
	"fleet/node/spec/schedule"
	"fleet/node/trust/ops"
)

func backupScheduleCommand(env *cmdenv.Env) *cli.Command {
	return &cli.Command{
		Name: "schedule", Aliases: []string{"schedules"}, Usage: "manage scheduled backups",
		Subcommands: []*cli.Command{
			env.Leaf(&cli.Command{
				Name: "ls", Aliases: []string{"list"}, Usage: "list backup schedules and their last successful backup",
				Description: `Examples:
  fleet backup schedule ls
  fleet backup schedule ls -o json` + cmdenv.RequestExits,
				Flags: cmdenv.ReadFlags(),
			}, cmdenv.NoArgs, backupScheduleLs),
			env.Leaf(&cli.Command{
				Name: "show", Aliases: []string{"get"}, ArgsUsage: "NAME", Usage: "show a schedule and each voter's last successful backup",
				Description: `Example:
  fleet backup schedule show nightly` + cmdenv.RequestExits,
				Flags: cmdenv.ReadFlags(),
			}, cmdenv.OneArg, backupScheduleShow),
			env.Leaf(&cli.Command{
				Name: "put", ArgsUsage: "NAME", Usage: "create or replace a backup schedule",
				Description: `Make every voter write backups to an existing directory on its own disk. The first
backup starts immediately; repeating the same schedule changes nothing. Old backups
are deleted once a newer one is complete and verified. Other files are never deleted.

The backups have the same contents as "fleet backup create", and are encrypted to the
recipients. The schedule runs only while its owner has the permissions ScheduleBackup
and CreateBackup.

With --with-keys, each voter adds its host key, so that its backups can be restored on
an empty machine. This requires all permissions, and a key that does not expire.

You become the owner, unless a service account owns the schedule or you name one with
--owner. Both require ActAs. --owner without other settings changes only the owner of
an existing schedule; pass your own name to take it over.

` + defverbs.EditHelp + `

Schedules use SSM syntax: cron(MINUTE HOUR DAY MONTH WEEKDAY YEAR), with ? for either
DAY or WEEKDAY, or rate(12 hours).

Examples:
  fleet backup schedule put nightly --directory /srv/backup --recipient age1qyqszq... --with-keys --with-files
  fleet backup schedule put sundays --schedule 'cron(30 3 ? * SUN *)' --timezone Europe/Berlin \
    --keep 52 --directory /mnt/safe --recipients-file backup.pub
  fleet backup schedule put nightly --keep 60 --merge
  fleet backup schedule put nightly --owner backups` + cmdenv.RequestExits,
				Flags: cmdenv.Flags(cmdenv.OutputFlag(), []cli.Flag{
					opt.Schedule.Default("cron(0 2 * * ? *)").Define("`WHEN` to back up: cron(...) or rate(...) (default cron(0 2 * * ? *), daily at 02:00)"),
					opt.Timezone.Define("time `ZONE` for cron, such as Europe/Berlin (default: UTC)"),
					opt.Directory.Define("absolute path of the backup `DIR` on every voter"),
					opt.Keep.Default(14).Define("keep `N` backups on each voter (default 14)"),
					opt.WithKeys.Define("include each voter's host key, to restore on an empty machine"),
					withAuditFlag(), withFilesFlag(),
				}, recipientFlags(), defverbs.EditFlags(), cmdenv.OwnerFlag(), cmdenv.ClientFlags(), cmdenv.TimeoutFlag()),
			}, cmdenv.OneArg, backupSchedulePut),
			env.Leaf(&cli.Command{
				Name: "rm", Aliases: []string{"delete"}, ArgsUsage: "NAME...", Usage: "delete backup schedules",
				Description: `Existing backups are kept.

Example:
  fleet backup schedule rm nightly` + cmdenv.RequestExits,
				Flags: cmdenv.Flags(cmdenv.ClientFlags(), cmdenv.TimeoutFlag()),
			}, cmdenv.MinArgs(1), cmdenv.RemoveEach(fleet.ParseScheduleName, ops.ScheduleBackup, removeScheduleRequest)),
		},
	}
}

func removeScheduleRequest(name fleet.ScheduleName) fleet.ScheduleBackupRequest {
	return fleet.ScheduleBackupRequest{Name: name, Remove: true}
}

// backupSchedules returns all schedules, or only the named ones.
func backupSchedules(env *cmdenv.Env, c *cli.Context, names ...fleet.ScheduleName) (*fleet.DescribeBackupSchedulesResult, error) {
	all := new(fleet.DescribeBackupSchedulesResult)
	err := env.WithClient(c, func(api *client.Client) (err error) {
		all.Schedules, err = backups.Schedules(c.Context, api, names...)
		return err
	})
	return all, err
}

func backupScheduleLs(env *cmdenv.Env, c *cli.Context) error {
	all, err := backupSchedules(env, c)
	if err != nil {
		return err
	}

	names := operator.Map(all.Schedules, func(s fleet.BackupScheduleView) string { return string(s.Name) })
	table := func(w io.Writer) {
		writeBackupSchedules(w, all.Schedules)
		for _, s := range all.Schedules {
			warnBackupProblems(env, s)
		}
	}
	return env.Print(c, cmdenv.Result{Value: all, Names: names, Table: table})
}

// writeBackupSchedules writes the table of schedules. OWNER appears only if some schedule has one.
func writeBackupSchedules(w io.Writer, schedules []fleet.BackupScheduleView) {
	head := []string{"NAME", "SCHEDULE", "LAST", "NEXT", "KEEP", "DIRECTORY", "WELL"}
	showOwner := slices.ContainsFunc(schedules, func(s fleet.BackupScheduleView) bool { return s.Owner != "" })
	if showOwner {
		head = append(head, "OWNER")
	}

	t := display.NewTable(head...)
	for _, s := range schedules {
		last, healthy := display.LastBackup(s)
		row := []string{string(s.Name), scheduleText(s), display.Date(last), display.Date(s.Next), fmt.Sprint(s.Keep), s.Directory, healthy}
		if showOwner {
			row = append(row, string(s.Owner))
		}
		t.Add(row...)
	}
	t.Write(w)
}

func scheduleText(s fleet.BackupScheduleView) string {
	return strings.TrimSpace(s.Schedule + " " + s.Timezone)
}

// warnBackupProblems prints a warning for each voter that has a problem with the schedule.
func warnBackupProblems(env *cmdenv.Env, s fleet.BackupScheduleView) {
	for _, v := range s.Voters {
		if v.Problem != "" {
			env.WarningLines([]fleet.Warning{{Message: fmt.Sprintf("%s on %s: %s", s.Name, v.Name, v.Problem), Remedy: v.Remedy}})
		}
	}
}

func backupScheduleShow(env *cmdenv.Env, c *cli.Context) error {
	name, err := fleet.ParseScheduleName(c.Args().First())
	if err != nil {
		return err
	}
	found, err := backupSchedules(env, c, name)
	if err != nil {
		return err
	}
	if len(found.Schedules) == 0 {
		return fleet.Errorf(fleet.NotFound, "backup schedule %q not found", name).WithHint("list them with: fleet backup schedule ls")
	}

	s := found.Schedules[0]
	table := func(w io.Writer) {
		writeScheduleSettings(w, s)
		fmt.Fprintln(w)
		writeLastBackups(w, s)
		warnBackupProblems(env, s)
	}
	return env.Print(c, cmdenv.Result{Value: s, Names: []string{string(s.Name)}, Table: table})
}

func writeScheduleSettings(w io.Writer, s fleet.BackupScheduleView) {
	audit := ""
	if s.Audit {
		audit = "included"
	}
	keys := ""
	if s.Keys {
		keys = "included"
	}
	files := "not included"
	if s.Files {
		files = "included"
	}
	display.WriteProperties(w,
		"name", string(s.Name),
		"schedule", scheduleText(s),
		"next", display.Date(s.Next),
		"directory", s.Directory,
		"keep", fmt.Sprintf("%d on each voter", s.Keep),
		"recipients", strings.Join(s.Recipients, " "),
		"changed", display.Date(s.Modified),
		"by", string(s.Operator),
		"owner", string(s.Owner),
		"audit", audit,
		"keys", keys,
		"files", files)
}

// writeLastBackups writes each voter's last successful backup.
func writeLastBackups(w io.Writer, s fleet.BackupScheduleView) {
	t := display.NewTable("VOTER", "LAST", "SIZE", "FILE")
	for _, v := range s.Voters {
		bytes := ""
		if v.Size > 0 {
			bytes = display.Size(uint64(v.Size))
		}
		t.Add(v.Name, display.Date(v.Last), bytes, v.File)
	}
	t.Write(w)
}

// readScheduleEdit reads the flags that describe a backup schedule.
func readScheduleEdit(env *cmdenv.Env, c *cli.Context) (*defverbs.Edit[fleet.ScheduleBackupRequest], error) {
	recipients, err := namedRecipients(c)
	if err != nil {
		return nil, err
	}

	apply := func(s *fleet.ScheduleBackupRequest) error {
		if s.Schedule == "" { // a new schedule gets the defaults
			s.Schedule, s.Keep = opt.Schedule.Get(c), opt.Keep.Get(c)
		}
		opt.Schedule.Update(c, &s.Schedule)
		opt.Timezone.Update(c, &s.Timezone)
		opt.Directory.Update(c, &s.Directory)
		opt.Keep.Update(c, &s.Keep)
		opt.WithAudit.Update(c, &s.Audit)
		opt.WithKeys.Update(c, &s.Keys)
		opt.WithFiles.Update(c, &s.Files)
		if len(recipients) > 0 {
			s.Recipients = operator.Map(recipients, func(r age.Recipient) string { return fmt.Sprint(r) })
		}
		return checkSchedule(env, s)
	}
	edit := &defverbs.Edit[fleet.ScheduleBackupRequest]{Apply: apply}
	return edit, edit.Check(c)
}

func checkSchedule(env *cmdenv.Env, s *fleet.ScheduleBackupRequest) error {
	if _, err := schedule.Parse(s.Schedule, s.Timezone, env.Now()); err != nil {
		return err
	}
	switch {
	case s.Directory == "":
		return cmdenv.Usagef("--directory is required").
			WithHint("use --directory DIR with an absolute path that exists on every voter; to change a stored schedule, add --merge")
	case len(s.Recipients) == 0:
		return cmdenv.Usagef("a backup schedule requires a recipient").
			WithHint("use --recipient KEY (create one with: fleet backup keygen FILE); a passphrase would have to be stored on every voter")
	}
	return nil
}

func backupSchedulePut(env *cmdenv.Env, c *cli.Context) error {
	name, err := fleet.ParseScheduleName(c.Args().First())
	if err != nil {
		return err
	}
	owner, err := cmdenv.OwnerOption(c)
	if err != nil {
		return err
	}

	// --owner alone changes only the owner of an existing schedule, so settings stays nil.
	var settings *fleet.ScheduleBackupRequest
	var edit *defverbs.Edit[fleet.ScheduleBackupRequest]
	hasSettings := flagdef.AnySet(c, opt.Schedule, opt.Timezone, opt.Directory, opt.Keep,
		opt.WithAudit, opt.WithFiles, opt.WithKeys, opt.Recipient, opt.RecipientsFile)
	if owner == "" || hasSettings {
		if edit, err = readScheduleEdit(env, c); err != nil {
			return err
		}
	}

	api, err := env.Connect(c)
	if err != nil {
		return err
	}
	defer api.Close()

	if edit != nil {
		stored, err := backups.StoredSettings(c.Context, api, name)
		if err := defverbs.CheckStoredRead(c, err); err != nil {
			return err
		}
		if settings, err = edit.Of(env, c, "backup schedule "+string(name), stored); err != nil {
			return err
		}
	}
	saved, err := backups.PutSchedule(c.Context, api, name, settings, owner)
	if err != nil {
		return err
	}

	if settings == nil {
		env.Notes([]string{"the backups are still encrypted to " + strings.Join(saved.Recipients, " ")})
	}
	if !saved.Files {
		noteFilesNotIncluded(env, c, api)
	}

	outcome := "the first backup has started; check it with"
	if saved.Unchanged {
		outcome = "unchanged; check it with"
	}
	table := func(w io.Writer) {
		fmt.Fprintf(w, "%s  %s: fleet backup schedule show %s\n", saved.Name, outcome, saved.Name)
	}
	return env.Print(c, cmdenv.Result{Value: saved, Names: []string{string(saved.Name)}, Table: table})
}
