package vulncmd

import (
	"cmp"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/cli/cmdenv"
	"fleet/node/cli/defverbs"
	"fleet/node/cli/display"
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/bundles"
	"fleet/node/operator/cves"
	"fleet/node/operator/definitions"
	"fleet/node/operator/stores"
	"fleet/node/spec/advisory"
)

func importCommand(env *cmdenv.Env) *cli.Command {
	return cmdenv.Interruptible(env.Leaf(&cli.Command{
		Name: "import", ArgsUsage: "SOURCE...", Usage: "import OSV advisories and CISA's catalog of exploited vulnerabilities",
		Description: `A SOURCE is a JSON file, a zip or tar archive, a folder of them, an https URL or a bundle.
fleet reads the OSV data of Debian, Ubuntu, AlmaLinux, Rocky Linux, Red Hat and SUSE, and
keeps the releases that its hosts have. Run it from a timer to keep the data current.

An import replaces all data of each release that it covers, so pass all files of a release
in one command. A release is rejected if its new data is older, or has over 10% fewer
records. The others are still imported, and the exit code is 1.

Examples:
  fleet cve import all.zip known_exploited_vulnerabilities.json
  fleet cve import https://storage.googleapis.com/osv-vulnerabilities/Debian/all.zip` + cmdenv.RequestExits,
		Flags: cmdenv.Flags([]cli.Flag{
			opt.Release.Define("also keep the data for `RELEASE`, such as debian-13; comma-separated"),
			opt.MaxAge.Define("report hosts as unknown once the newest record is older than `DURATION` (default: unchanged, or 35d)"),
			opt.Force.Define("replace data even with older or fewer records"),
			cmdenv.Opt.DryRun.Define("read and check the data, but store nothing"),
		}, cmdenv.OutputFlag(), cmdenv.ClientFlags()),
	}, cmdenv.MinArgs(1), cmdenv.Connected(cveImport)))
}

func cveImport(env *cmdenv.Env, c *cli.Context, api *client.Client) (err error) {
	im := &cves.Import{Releases: opt.Release.Get(c), Force: opt.Force.Get(c), DryRun: cmdenv.Opt.DryRun.Get(c)}
	if im.MaxAgeDays, err = opt.MaxAge.Days(c, advisory.MaxMaxAgeDays); err != nil {
		return err
	}
	for _, release := range im.Releases {
		if err := advisory.CheckRelease(release); err != nil {
			return cmdenv.Usagef("%v", err)
		}
	}
	sources, err := bundles.AdvisorySources(c.Context, api, c.Args().Slice())
	if err != nil {
		return err
	}

	var done func()
	im.Transfer, done = newTransfer(env)
	imported, err := im.Run(c.Context, api, sources)
	done()
	env.QueryWarnings(im.Notes...)
	if len(imported) == 0 {
		return err
	}

	// Some releases can be imported although others were rejected.
	printErr := printData(env, c, imported)
	return cmp.Or(printErr, err)
}

func newTransfer(env *cmdenv.Env) (t stores.Transfer, done func()) {
	t = stores.Transfer{Dial: env.Dial, Now: env.Now}
	t.Progress, done = env.Progress()
	return t, done
}

func printData(env *cmdenv.Env, c *cli.Context, all []*cves.Data) error {
	t := display.NewTable("RELEASE", "HOSTS", "RECORDS", "NEWEST", "MAX AGE", "STATUS")
	for _, d := range all {
		var hosts, records, newest, maxAge string
		if d.Release != advisory.KEV {
			hosts = strconv.Itoa(d.Hosts)
		}
		if d.Records > 0 {
			records = strconv.Itoa(d.Records)
			newest = d.Newest.UTC().Format(time.DateOnly)
			maxAge = fmt.Sprintf("%dd", d.MaxAgeDays)
		}
		status := cmdenv.FirstOf(display.JoinNonEmpty(", ", d.Result, d.Problem), "current")
		t.Add(string(d.Release), hosts, records, newest, maxAge, status)
	}

	names := operator.Map(all, func(d *cves.Data) string { return string(d.Release) })
	return env.Print(c, cmdenv.Result{Value: map[string]any{"Releases": all}, Names: names, Table: t.Write})
}

func dataCommand(env *cmdenv.Env) *cli.Command {
	env.Offer(cmdenv.StoredNames(fleet.AdvisoriesType), "cve data rm RELEASE")
	return &cli.Command{
		Name: "data", Usage: "manage the imported advisory data",
		Subcommands: []*cli.Command{
			env.Leaf(&cli.Command{
				Name: "ls", Aliases: []string{"list"}, Usage: "list the releases of the hosts, and the age of their data",
				Description: "Example:\n  fleet cve data ls" + cmdenv.RequestExits, Flags: cmdenv.ReadFlags(),
			}, cmdenv.NoArgs, cmdenv.Connected(func(env *cmdenv.Env, c *cli.Context, api *client.Client) error {
				all, err := cves.List(c.Context, api, env.Now())
				if err != nil {
					return err
				}
				return printData(env, c, cves.Sorted(all))
			})),
			rmCommand(env, fleet.AdvisoriesType, "RELEASE...", "delete the data of releases",
				"Hosts that have the release become unknown.\n\nExample:\n  fleet cve data rm debian-11"),
		},
	}
}

func riskCommand(env *cmdenv.Env) *cli.Command {
	env.Offer(cmdenv.StoredNames(fleet.RiskAcceptanceType), "cve risk rm CVE")
	return &cli.Command{
		Name: "risk", Aliases: []string{"risks"}, Usage: "accept the risk of a vulnerability for a limited time",
		Subcommands: []*cli.Command{
			env.Leaf(&cli.Command{
				Name: "accept", ArgsUsage: "CVE", Usage: "accept a risk, with a reason and an end date",
				Description: `Until the end date, the CVE does not count as a finding on the selected hosts, or by default
on any host. This replaces an earlier acceptance of the same CVE.

Example:
  fleet cve risk accept CVE-2024-6387 --label env=lab --until 2027-03-31 --reason "sshd is firewalled"` + cmdenv.RequestExits,
				Flags: cmdenv.Flags([]cli.Flag{
					opt.Reason.Define("record `TEXT` as the reason"),
					cmdenv.Opt.Until.Define("end the acceptance after `DATE`, or a duration such as 30d"),
					cmdenv.Opt.Label.Define("accept it only on hosts with the label `KEY=VALUE`; if repeated, all must match", "l"),
				}, cmdenv.ClientFlags(), cmdenv.TimeoutFlag()),
			}, cmdenv.OneArg, withRequiredLabels(cmdenv.Connected(riskAccept))),
			env.Leaf(&cli.Command{
				Name: "ls", Aliases: []string{"list"}, Usage: "list the accepted risks",
				Description: "Example:\n  fleet cve risk ls" + cmdenv.RequestExits,
				Flags:       cmdenv.ReadFlags(),
			}, cmdenv.NoArgs, cmdenv.Connected(riskLs)),
			rmCommand(env, fleet.RiskAcceptanceType, "CVE...", "end acceptances now", "Example:\n  fleet cve risk rm CVE-2024-6387"),
		},
	}
}

func riskAccept(env *cmdenv.Env, c *cli.Context, api *client.Client) error {
	id, err := cves.ParseID(c.Args().First())
	if err != nil {
		return err
	}
	until, err := cmdenv.ReadExpiryFlag(c, env, api)
	if err != nil {
		return err
	}
	reason := strings.TrimSpace(opt.Reason.Get(c))
	if until == 0 || reason == "" {
		return cmdenv.Usagef("--reason and --until are required")
	}

	a := &advisory.Acceptance{Reason: reason, Until: time.Unix(until, 0).UTC().Format(time.RFC3339)}
	if a.Labels, err = requiredLabels(c); err != nil {
		return err
	}

	before, err := cves.Exposure(c.Context, api, fleet.DescribeExposureRequest{CVE: id})
	if err != nil {
		return err
	}
	changed, err := cves.Accept(c.Context, api, id, a)
	if err != nil {
		return err
	}

	if earlier := before.Vulnerabilities[0].Acceptance; changed && earlier != "" {
		env.Say("warning: this replaces the acceptance " + earlier)
	}
	if r, err := cves.Exposure(c.Context, api, fleet.DescribeExposureRequest{CVE: id}); err == nil {
		fmt.Fprintf(env.Out, "%s is accepted until %s; hosts: %s\n", id, a.Until, tally(r))
		if r.Vulnerabilities[0].Accepted == 0 {
			env.Say("warning: the acceptance covers no affected host; check the CVE and the labels")
		}
	}
	return defverbs.NoteIfUnchanged(env, changed, nil)
}

func riskLs(env *cmdenv.Env, c *cli.Context, api *client.Client) error {
	stored, err := definitions.AllReadable(c.Context, api, fleet.RiskAcceptanceType)
	if err != nil {
		return err
	}

	type risk struct {
		CVE string `json:"CVE"`
		*advisory.Acceptance
		Expired bool               `json:"Expired"`
		By      fleet.OperatorName `json:"By"`
	}
	all := []risk{}
	t := display.NewTable("CVE", "UNTIL", "LABELS", "BY", "REASON")
	for i := range stored {
		a, err := advisory.ParseAcceptance(stored[i].Bytes())
		if err != nil {
			return fmt.Errorf("%s: %w", stored[i].Name, err)
		}
		r := risk{CVE: stored[i].Name, Acceptance: a, Expired: !env.FleetNow(api).Before(a.End()), By: stored[i].Operator}
		all = append(all, r)

		until := a.Until
		if r.Expired {
			until += ", expired"
		}
		t.Add(r.CVE, until, strings.Join(a.Labels, " "), string(r.By), a.Reason)
	}

	names := operator.Map(all, func(r risk) string { return r.CVE })
	return env.Print(c, cmdenv.Result{Value: map[string]any{"Risks": all}, Names: names, Table: t.Write})
}
