package eventcmd

import (
	"time"

	"github.com/urfave/cli/v2"

	"fleet/node/cli/cmdenv"
	"fleet/node/fleet"
	"fleet/node/operator/audit"
)

// AuditCommand returns "fleet audit".
func AuditCommand(env *cmdenv.Env) *cli.Command {
	env.Offer(cmdenv.OneOf(audit.Kinds...), "KIND")
	env.Offer(cmdenv.OneOf(audit.Outcomes...), "OUTCOME")
	env.Offer(cmdenv.OneOf(audit.Actions()...), "ACTION")
	return &cli.Command{
		Name: "audit", Category: cmdenv.CategoryNouns, Usage: "search, export and verify the audit trail",
		Subcommands: []*cli.Command{
			env.Leaf(&cli.Command{
				Name: "ls", Aliases: []string{"list"}, Usage: "list who did what",
				Description: `List changes, commands, sessions, secret reads and denials, oldest first. This requires
Read without limits. Without --since, only the newest 100 lines are listed.

Results of single hosts and other events are hidden unless you pass --all, --host,
--kind or --action. A line must match every filter. Filters ignore case, and all but
--grep take several values, separated by commas.

A terminal shows each line as a sentence; a pipe gets columns.
-o json prints the complete lines, one JSON object per line; -o name prints their Seq.

Examples:
  fleet audit ls --since yesterday --operator oncall
  fleet audit ls --since 2026-11-01 --until 2026-11-30 --host db1
  fleet audit ls --since 7d --host db1 --user root
  fleet audit ls --kind denial --address 10.1.0.0/16 -o json

Exit codes: 0 success, 1 request failed, 3 no quorum, 4 permission denied,
5 the voter has missing or damaged lines in this period, 64 usage error`,
				Flags: cmdenv.Flags(auditPeriodFlags(), auditFilterFlags(), cmdenv.OutputFlag(),
					cmdenv.StaleFlag(), cmdenv.ClientFlags(), cmdenv.WaitFlag()),
			}, cmdenv.NoArgs, cmdenv.WithFormatCheck(auditLs)),
			env.Leaf(&cli.Command{
				Name: "export", ArgsUsage: "[FILE]", Usage: "write a signed copy of the audit trail",
				Description: `Write every line of a period to FILE, which must not exist, or to stdout. The first
line is a checkpoint signed by the voters, so "fleet audit verify FILE" works offline.
This requires Read without limits, and is itself recorded. A period with input that
"fleet audit ls" redacts also requires GetSecrets without limits.

An export cannot be filtered, because each line holds the hash of the one before it.
For a selection, use "fleet audit ls -o json".

Examples:
  fleet audit export november.jsonl --since 2026-11-01 --until 2026-11-30
  fleet audit export | gzip > audit.jsonl.gz

Exit codes: 0 success, 1 request failed, 3 no quorum, 4 permission denied,
5 exported, but with gaps that the checkpoint declares, 64 usage error`,
				Flags: cmdenv.Flags(auditPeriodFlags(), auditRejectedFlags(), cmdenv.StaleFlag(), cmdenv.ClientFlags(), cmdenv.WaitFlag()),
			}, cmdenv.OptionalArg, auditExport),
			env.Leaf(&cli.Command{
				Name: "verify", ArgsUsage: "[FILE]", Usage: "check the voters' audit trails, or an export",
				Description: `Name every edited, removed, inserted, reordered or truncated line.

Without FILE, each voter checks its files against the replicated state, and the voters
are compared. This requires Read without limits.

With FILE, or - for stdin, check an export. No host is contacted and no credential is
needed. Anyone can create a fleet and sign an export, so the signer is compared with
--fleet-id, or else with your credential's fleet. With neither, you get a warning.
With --trust-floor, an export that only former voters signed does not verify.

Examples:
  fleet audit verify
  fleet audit verify november.jsonl --fleet-id 9f2c41d07be35a68c1e4f0a7d3b85e12

Exit codes: 0 intact, 1 damaged or request failed, 2 a voter could not be checked,
3 no quorum, 4 permission denied, 5 the export is intact but declares gaps,
64 usage error`,
				Flags: cmdenv.Flags([]cli.Flag{
					opt.FleetID.Define("`ID` or root key fingerprint of the fleet that must have signed FILE"),
					cmdenv.TrustFloorFlag(),
				}, cmdenv.OutputFlag(), cmdenv.StaleFlag(), cmdenv.ClientFlags(), cmdenv.WaitFlag()),
			}, cmdenv.OptionalArg, cmdenv.WithFormatCheck(auditVerify)),
		},
	}
}

func auditPeriodFlags() []cli.Flag {
	return []cli.Flag{
		opt.Since.Define("start at `WHEN`, such as 2h, yesterday or 2026-11-01"),
		cmdenv.Opt.Until.Define("end at `WHEN`; a date includes that whole day"),
	}
}

// auditRejectedFlags returns the filter flags of "audit ls". "audit export" defines them only
// so that it can reject them with an explanation.
func auditRejectedFlags() (all []cli.Flag) {
	for _, f := range auditFilterFlags() {
		if _, isBool := f.(*cli.BoolFlag); !isBool {
			all = append(all, &cli.StringFlag{Name: f.Names()[0], Usage: "not allowed; filter by `VALUE` with \"fleet audit ls\"", Hidden: true})
		}
	}
	return all
}

func auditFilterFlags() []cli.Flag {
	list := func(name, usage string) cli.Flag { return &cli.StringSliceFlag{Name: name, Usage: usage} }
	return []cli.Flag{
		list("operator", "only the operator, person or lease `NAME`, and their leases and runs"),
		list("action", "only `ACTION`, such as SendCommand or StartSession"),
		list("kind", "only `KIND`: change, session, read, denial or event"),
		list("outcome", "only `OUTCOME`, such as Success, Failed or Denied"),
		list("host", "only lines about `HOST`, by name or ID; it may have been removed"),
		list("user", "only commands and sessions as `USER` on the hosts, such as root"),
		list("target", "only lines about the object `NAME`: a name, parameter path or ID"),
		list("address", "only requests from `IP`, or from a CIDR range"),
		opt.Grep.Define("only lines in which a value contains `TEXT`"),
		opt.Limit.Define("list the newest `N` lines; 0 is all (default 100, or all with --since)", "n"),
		cmdenv.Opt.All.Define("include results of single hosts and other events", "a"),
	}
}

func auditPeriod(c *cli.Context, now time.Time) (fleet.AuditPeriod, error) {
	return audit.ParsePeriod(opt.Since.Get(c), cmdenv.Opt.Until.Get(c), now)
}
