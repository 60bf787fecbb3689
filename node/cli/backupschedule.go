package cli

import (
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/backups"
	"fleet/node/spec/schedule"
	"fleet/node/trust/ops"
)

func (e *env) backupScheduleCommand() *cli.Command {
	return &cli.Command{
		Name: "schedule", Aliases: []string{"schedules"}, Usage: "manage scheduled backups",
		Subcommands: []*cli.Command{
			leaf(&cli.Command{
				Name: "ls", Aliases: []string{"list"}, Usage: "list backup schedules and their last successful backup",
				Description: `Examples:
  fleet backup schedule ls
  fleet backup schedule ls -o json` + requestExits,
				Flags: readFlags(),
			}, 0, 0, e.backupScheduleLs),
			leaf(&cli.Command{
				Name: "show", Aliases: []string{"get"}, ArgsUsage: "NAME", Usage: "show a schedule and each voter's last successful backup",
				Description: `Example:
  fleet backup schedule show nightly` + requestExits,
				Flags: readFlags(),
			}, 1, 1, e.backupScheduleShow),
			leaf(&cli.Command{
				Name: "put", ArgsUsage: "NAME", Usage: "create or replace a backup schedule",
				Description: `Make every voter write backups to an existing directory on its own disk. The first
backup starts immediately; repeating the same schedule changes nothing. Old backups
are deleted once a newer one is complete and verified. Other files are never deleted.

The backups have the same contents as "fleet backup create", are encrypted to the
recipients, and never include private keys. The schedule runs only while its owner has
the permissions ScheduleBackup and CreateBackup.

You become the owner, unless a service account owns the schedule or you name one with
--owner. Both require ActAs. --owner without other settings changes only the owner of
an existing schedule; pass your own name to take it over.

Schedules use SSM syntax: cron(MINUTE HOUR DAY MONTH WEEKDAY YEAR), with ? for either
DAY or WEEKDAY, or rate(12 hours).

Examples:
  fleet backup schedule put nightly --directory /srv/backup --recipient age1qyqszq...
  fleet backup schedule put sundays --schedule 'cron(30 3 ? * SUN *)' --timezone Europe/Berlin \
    --keep 52 --directory /mnt/safe --recipients-file backup.pub
  fleet backup schedule put nightly --owner backups` + requestExits,
				Flags: flags(outputFlag(), []cli.Flag{
					&cli.StringFlag{Name: "schedule", Value: "cron(0 2 * * ? *)", Usage: "`WHEN` to back up: cron(...) or rate(...) (default cron(0 2 * * ? *), daily at 02:00)"},
					&cli.StringFlag{Name: "timezone", Usage: "time `ZONE` for cron, such as Europe/Berlin (default: UTC)"},
					&cli.StringFlag{Name: "directory", Usage: "absolute path of the backup `DIR` on every voter"},
					&cli.IntFlag{Name: "keep", Value: 14, Usage: "keep `N` backups on each voter (default 14)"},
					withAuditFlag(),
				}, recipientFlags(), ownerFlag(), clientFlags(), timeoutFlag()),
			}, 1, 1, e.backupSchedulePut),
			leaf(&cli.Command{
				Name: "rm", Aliases: []string{"delete"}, ArgsUsage: "NAME...", Usage: "delete backup schedules",
				Description: `Existing backups are kept.

Example:
  fleet backup schedule rm nightly` + requestExits,
				Flags: flags(clientFlags(), timeoutFlag()),
			}, 1, -1, removeEach(e, fleet.ParseScheduleName, ops.ScheduleBackup, func(name fleet.ScheduleName) fleet.ScheduleBackupRequest {
				return fleet.ScheduleBackupRequest{Name: name, Remove: true}
			})),
		},
	}
}

func (e *env) backupSchedules(c *cli.Context) (*fleet.DescribeBackupSchedulesResult, error) {
	all := new(fleet.DescribeBackupSchedulesResult)
	return all, callOnce(e, c, ops.DescribeBackupSchedules, fleet.DescribeBackupSchedulesRequest{}, all)
}

func (e *env) backupScheduleLs(c *cli.Context) error {
	all, err := e.backupSchedules(c)
	if err != nil {
		return err
	}
	names := operator.Map(all.Schedules, func(s fleet.BackupScheduleView) string { return string(s.Name) })
	return e.print(c, result{value: all, names: names, table: func(w io.Writer) {
		head := []string{"NAME", "SCHEDULE", "LAST", "NEXT", "KEEP", "DIRECTORY", "WELL"}
		if slices.ContainsFunc(all.Schedules, func(s fleet.BackupScheduleView) bool { return s.Owner != "" }) {
			head = append(head, "OWNER")
		}
		t := newTable(head...)
		for _, s := range all.Schedules {
			last, well := lastBackup(s)
			t.add([]string{string(s.Name), scheduleText(s), date(last), date(s.Next), fmt.Sprint(s.Keep), s.Directory, well, string(s.Owner)}[:len(head)]...)
		}
		t.write(w)
		for _, s := range all.Schedules {
			e.backupProblems(s)
		}
	}})
}

// lastBackup is when the newest good backup was made, and how many voters have no
// problem.
func lastBackup(s fleet.BackupScheduleView) (last fleet.Instant, well string) {
	n := 0
	for _, v := range s.Voters {
		last = max(last, v.Last)
		if v.Problem == "" {
			n++
		}
	}
	return last, fmt.Sprintf("%d of %d voters", n, len(s.Voters))
}

// lastBackups is that of each schedule in one line.
func lastBackups(all []fleet.BackupScheduleView) string {
	var text []string
	for _, s := range all {
		last, well := lastBackup(s)
		text = append(text, fmt.Sprintf("%s %s, well on %s", s.Name, firstOf(date(last), "none yet"), well))
	}
	return strings.Join(text, "; ")
}

func scheduleText(s fleet.BackupScheduleView) string {
	return strings.TrimSpace(s.Schedule + " " + s.Timezone)
}

// backupProblems writes what is wrong beside the result.
func (e *env) backupProblems(s fleet.BackupScheduleView) {
	for _, v := range s.Voters {
		if v.Problem != "" {
			e.warningLines([]fleet.Warning{{Message: fmt.Sprintf("%s on %s: %s", s.Name, v.Name, v.Problem), Remedy: v.Remedy}})
		}
	}
}

func (e *env) backupScheduleShow(c *cli.Context) error {
	name, err := fleet.ParseScheduleName(c.Args().First())
	if err != nil {
		return err
	}
	all, err := e.backupSchedules(c)
	if err != nil {
		return err
	}
	i := slices.IndexFunc(all.Schedules, func(s fleet.BackupScheduleView) bool { return s.Name == name })
	if i < 0 {
		return fleet.Errorf(fleet.NotFound, "backup schedule %q not found", name).WithHint("list them with: fleet backup schedule ls")
	}
	s := all.Schedules[i]
	return e.print(c, result{value: s, names: []string{string(s.Name)}, table: func(w io.Writer) {
		properties(w, "name", string(s.Name), "schedule", scheduleText(s), "next", date(s.Next), "directory", s.Directory,
			"keep", fmt.Sprintf("%d on each voter", s.Keep), "recipients", strings.Join(s.Recipients, " "), "changed", date(s.Modified), "by", string(s.Operator),
			"owner", string(s.Owner), "audit", map[bool]string{true: "included"}[s.Audit])
		fmt.Fprintln(w)
		t := newTable("VOTER", "LAST", "SIZE", "FILE")
		for _, v := range s.Voters {
			bytes := ""
			if v.Size > 0 {
				bytes = size(uint64(v.Size))
			}
			t.add(v.Name, date(v.Last), bytes, v.File)
		}
		t.write(w)
		e.backupProblems(s)
	}})
}

// scheduleSettings reads the flags that describe a backup schedule.
func (e *env) scheduleSettings(c *cli.Context) (*fleet.ScheduleBackupRequest, error) {
	if _, err := schedule.Parse(c.String("schedule"), c.String("timezone"), e.now()); err != nil {
		return nil, err
	}
	if c.String("directory") == "" {
		return nil, usagef("--directory is required").WithHint("use --directory DIR with an absolute path that exists on every voter")
	}
	recipients, err := namedRecipients(c)
	if err != nil {
		return nil, err
	}
	if len(recipients) == 0 {
		return nil, usagef("a backup schedule requires a recipient").
			WithHint("use --recipient KEY (create one with: fleet backup keygen FILE); a passphrase would have to be stored on every voter")
	}
	req := &fleet.ScheduleBackupRequest{Schedule: c.String("schedule"), Timezone: c.String("timezone"), Directory: c.String("directory"), Keep: c.Int("keep"), Audit: c.Bool("with-audit")}
	for _, r := range recipients {
		req.Recipients = append(req.Recipients, fmt.Sprint(r))
	}
	return req, nil
}

func (e *env) backupSchedulePut(c *cli.Context) error {
	name, err := fleet.ParseScheduleName(c.Args().First())
	if err != nil {
		return err
	}
	owner, err := ownerOption(c)
	if err != nil {
		return err
	}
	var settings *fleet.ScheduleBackupRequest
	if owner == "" || slices.ContainsFunc([]string{"schedule", "timezone", "directory", "keep", "with-audit", "recipient", "recipients-file"}, c.IsSet) {
		if settings, err = e.scheduleSettings(c); err != nil {
			return err
		}
	}
	api, err := e.connect(c)
	if err != nil {
		return err
	}
	defer api.Close()
	saved, err := backups.PutSchedule(c.Context, api, name, settings, owner)
	if err != nil {
		return err
	}
	if settings == nil {
		e.notes([]string{"the backups are still encrypted to " + strings.Join(saved.Recipients, " ")})
	}
	return e.print(c, result{value: saved, names: []string{string(saved.Name)}, table: func(w io.Writer) {
		what := "the first is being made; how it went"
		if saved.Unchanged {
			what = "is so already; how it goes"
		}
		fmt.Fprintf(w, "%s  %s: fleet backup schedule show %s\n", saved.Name, what, saved.Name)
	}})
}
