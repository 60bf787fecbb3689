package vulncmd

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/cli/cmdenv"
	"fleet/node/cli/display"
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/cves"
	"fleet/node/operator/query"
	"fleet/node/spec/advisory"
	"fleet/node/spec/nodeset"
)

// CVECommand returns "fleet cve".
func CVECommand(env *cmdenv.Env) *cli.Command {
	env.Offer(cmdenv.OneOf(ratings...), "cve ls --severity")
	env.Offer(cmdenv.CompleteFiles, "cve import SOURCE")
	strict := opt.Strict.Define("exit with code 2 if any host is affected or unknown")
	return &cli.Command{
		Name: "cve", Aliases: []string{"cves"}, Category: cmdenv.CategoryNouns, Usage: "find the hosts that have a vulnerability",
		Subcommands: []*cli.Command{
			env.Leaf(&cli.Command{
				Name: "ls", Aliases: []string{"list"}, Usage: "list the vulnerabilities of the hosts, known exploited first",
				Description: `Matches the inventory against the data from "fleet cve import". It contacts no host. Hosts
that cannot be assessed are listed on stderr.

Examples:
  fleet cve ls --kev
  fleet cve ls --label env=prod --fixable --severity high` + strictExits,
				Flags: readFlags(
					opt.Kev.Define("list only the vulnerabilities in CISA's catalog of exploited ones"),
					opt.Fixable.Define("list only those that an update, restart or reboot fixes"),
					opt.Severity.Define("list only those rated `LEVEL` or higher, and unrated ones: critical, high, medium or low"),
					opt.Accepted.Define("include those whose risk is accepted on all affected hosts"), strict),
			}, cmdenv.NoArgs, cmdenv.Connected(cveLs)),
			env.Leaf(&cli.Command{
				Name: "show", Aliases: []string{"get"}, ArgsUsage: "CVE", Usage: "show the affected hosts and packages, and the fix",
				Description: `A host whose advisory data does not list the CVE is unknown. -o name prints the affected hosts.

Example:
  fleet cve show CVE-2024-6387` + strictExits,
				Flags: readFlags(strict),
			}, cmdenv.OneArg, cmdenv.Connected(cveShow)),
			importCommand(env), dataCommand(env), riskCommand(env),
		},
	}
}

// ratings are the values of --severity: critical, high, medium and low.
var ratings = advisory.Severities[:4]

// fetchExposure returns the vulnerabilities of the selected hosts, and prints notes about the advisory
// data. If req names a CVE, the result has exactly one vulnerability, even if no host is affected.
func fetchExposure(env *cmdenv.Env, c *cli.Context, api *client.Client,
	req fleet.DescribeExposureRequest) (r *fleet.DescribeExposureResult, err error) {
	if req.Only, err = selectedHosts(env, c, api); err != nil {
		return nil, err
	}
	if r, err = cves.Exposure(c.Context, api, req); err != nil {
		return nil, err
	}

	var dates []string
	for release, at := range r.DataUntil {
		newest := time.Unix(0, at.Nanos()).UTC()
		dates = append(dates, release+" until "+newest.Format(time.DateOnly))
	}
	slices.Sort(dates)
	if env.ErrTTY && len(dates) > 0 {
		env.Say("advisory data: " + strings.Join(dates, ", "))
	}
	env.QueryWarnings(r.Warnings...)
	return r, nil
}

// noteUnknown lists the hosts that cannot be assessed, with one line for each reason.
func noteUnknown(env *cmdenv.Env, unknown []fleet.UnknownFacts) {
	const maxReasons = 10
	const hostListWidth = 200

	var reasons []string // in order of first appearance
	hosts := map[string][]string{}
	for _, u := range unknown {
		why := cmp.Or(u.Problem, "offline or not reporting; the last report is used")
		if u.Reported == 0 {
			why = "no report yet"
		}
		if hosts[why] == nil {
			reasons = append(reasons, why)
		}
		hosts[why] = append(hosts[why], u.Name)
	}

	for _, why := range reasons[:min(len(reasons), maxReasons)] {
		hostList := display.Truncate(nodeset.Fold(hosts[why]), hostListWidth)
		env.Say("unknown: " + hostList + ": " + why)
	}
	if len(reasons) > maxReasons {
		env.Say(fmt.Sprintf("%d hosts are unknown; -o json lists all", len(unknown)))
	}
}

func exitIfStrict(c *cli.Context, r *fleet.DescribeExposureResult) error {
	affected := slices.ContainsFunc(r.Vulnerabilities, func(v fleet.Vulnerability) bool { return v.Hosts > 0 })
	if opt.Strict.Get(c) && (affected || len(r.Unknown) > 0) {
		return cmdenv.ExitError(cmdenv.ExitSome)
	}
	return nil
}

func yesOrBlank(is bool) string {
	if is {
		return "yes"
	}
	return ""
}

// isRatedBelow reports whether a severity is lower than minimum. It is false if either is empty, so
// --severity never hides an unrated vulnerability.
func isRatedBelow(severity, minimum string) bool {
	if severity == "" || minimum == "" {
		return false
	}
	// Severities are ordered from the highest down.
	return slices.Index(advisory.Severities, severity) > slices.Index(advisory.Severities, minimum)
}

func cveLs(env *cmdenv.Env, c *cli.Context, api *client.Client) error {
	minSeverity := strings.ToLower(opt.Severity.Get(c))
	if opt.Severity.IsSet(c) && !slices.Contains(ratings, minSeverity) {
		return operator.UnknownValue("severity", opt.Severity.Get(c), ratings...)
	}

	r, err := fetchExposure(env, c, api, fleet.DescribeExposureRequest{Exploited: opt.Kev.Get(c)})
	if err != nil {
		return err
	}

	r.Vulnerabilities = slices.DeleteFunc(r.Vulnerabilities, func(v fleet.Vulnerability) bool {
		return isRatedBelow(v.Severity, minSeverity) || (opt.Fixable.Get(c) && !cves.Fixable(&v))
	})

	matching := len(r.Vulnerabilities)
	if !opt.Accepted.Get(c) {
		// Hosts counts only the affected hosts on which the risk is not accepted.
		acceptedEverywhere := func(v fleet.Vulnerability) bool { return v.Hosts == 0 }
		r.Vulnerabilities = slices.DeleteFunc(r.Vulnerabilities, acceptedEverywhere)
	}

	printErr := printVulnerabilities(env, c, r)
	if hidden := matching - len(r.Vulnerabilities); hidden > 0 {
		env.Say(fmt.Sprintf("%d with an accepted risk not shown; add --accepted", hidden))
	}
	noteUnknown(env, r.Unknown)
	return cmp.Or(printErr, exitIfStrict(c, r))
}

func printVulnerabilities(env *cmdenv.Env, c *cli.Context, r *fleet.DescribeExposureResult) error {
	const packagesWidth, summaryWidth = 30, 60
	headings := []string{"CVE", "EXPLOITED", "SEVERITY", "HOSTS", "STATUS", "PACKAGES", "SUMMARY"}

	// Unlike the table, CSV has a row for each unknown host, and no shortened cells.
	shortened := newTable(headings...)
	csv := newTable(headings...)
	for _, v := range r.Vulnerabilities {
		packages := strings.Join(v.Packages, " ")
		csv = append(csv, vulnerabilityRow(&v, packages, v.Summary))

		shortPackages := display.Truncate(packages, packagesWidth)
		shortSummary := display.Truncate(v.Summary, summaryWidth)
		shortened = append(shortened, vulnerabilityRow(&v, shortPackages, shortSummary))
	}
	for _, u := range r.Unknown {
		const hostCount = "1"
		summary := u.Name + ": " + query.UnknownCause(u)
		csv = append(csv, []string{"", "", "", hostCount, string(fleet.ExposureUnknown), "", summary})
	}

	names := operator.Map(r.Vulnerabilities, func(v fleet.Vulnerability) string { return v.CVE })
	return printWithCSV(env, c, csv, cmdenv.Result{Value: r, Names: names, Table: shortened.write})
}

func vulnerabilityRow(v *fleet.Vulnerability, packages, summary string) []string {
	status := fleet.ExposureCounts(v.ByStatus)
	if v.Accepted > 0 {
		status = display.JoinNonEmpty(", ", status, fmt.Sprint(v.Accepted, " accepted"))
	}
	return []string{v.CVE, yesOrBlank(v.Exploited), v.Severity, strconv.Itoa(v.Hosts), status, packages, summary}
}

func cveShow(env *cmdenv.Env, c *cli.Context, api *client.Client) error {
	id, err := cves.ParseID(c.Args().First())
	if err != nil {
		return err
	}
	r, err := fetchExposure(env, c, api, fleet.DescribeExposureRequest{CVE: id})
	if err != nil {
		return err
	}
	v := r.Vulnerabilities[0]

	folded, perHost := findingTables(v, r.Unknown)
	printErr := printWithCSV(env, c, perHost, cmdenv.Result{Value: r, Names: affectedHosts(&v), Table: func(w io.Writer) {
		display.WriteProperties(w,
			"cve", v.CVE,
			"summary", v.Summary,
			"severity", v.Severity,
			"exploited", yesOrBlank(v.Exploited),
			"hosts", tally(r),
			"accepted", v.Acceptance)
		if len(v.Findings) > 0 {
			fmt.Fprintln(w)
			folded.write(w)
		}
		if v.ByStatus[fleet.FixAvailable] > 0 {
			fmt.Fprintf(w, "\nTo install the fix: fleet patch install --only %s --node HOSTS\n", id)
		}
	}})
	noteUnknown(env, r.Unknown)
	if notAffected, _ := countOthers(r); notAffected > 0 {
		env.Notes([]string{blindSpots})
	}
	return cmp.Or(printErr, exitIfStrict(c, r))
}

// blindSpots qualifies "not affected". An interpreter closes a module after reading it, so nothing on
// the host shows which version it has loaded.
const blindSpots = `"not affected" covers deb and rpm packages, but not containers, snaps or other software. ` +
	"An interpreter, such as Python, Perl or Java, keeps running a module that it loaded before an update until you restart it"

// affectedHosts returns the sorted names of the hosts that have v, unless its risk is accepted there.
func affectedHosts(v *fleet.Vulnerability) []string {
	var affected []string
	for _, f := range v.Findings {
		if !f.Accepted {
			affected = append(affected, f.Hosts...)
		}
	}
	slices.SortFunc(affected, nodeset.Compare)
	return slices.Compact(affected)
}

// findingTables returns the table with a row for each finding, and the one for CSV, which has a
// row for each host of a finding and for each unknown host.
func findingTables(v fleet.Vulnerability, unknown []fleet.UnknownFacts) (folded, perHost table) {
	folded = newTable("HOSTS", "PACKAGE", "VERSION", "STATUS", "FIXED IN", "ADVISORY", "RUNNING")
	perHost = newTable("HOST", "PACKAGE", "VERSION", "STATUS", "FIXED IN", "ADVISORY", "RUNNING", "REASON")
	for _, f := range v.Findings {
		status := string(f.Status)
		if f.Accepted {
			status += ", accepted"
		}
		folded = append(folded, []string{nodeset.Fold(f.Hosts), f.Package, f.Version, status, f.FixedVersion, f.Advisory, f.Running})
		for _, host := range f.Hosts {
			perHost = append(perHost, []string{host, f.Package, f.Version, status, f.FixedVersion, f.Advisory, f.Running, ""})
		}
	}

	for _, u := range unknown {
		perHost = append(perHost, []string{u.Name, "", "", string(fleet.ExposureUnknown), "", "", "", query.UnknownCause(u)})
	}
	return folded, perHost
}

// countOthers counts the hosts without a finding for one CVE. A host that is affected despite incomplete
// data is not also unknown.
func countOthers(r *fleet.DescribeExposureResult) (notAffected, unknown int) {
	v := r.Vulnerabilities[0]
	return *r.NotAffected, r.Hosts - v.Hosts - v.Accepted - *r.NotAffected
}

// tally counts the hosts of one CVE.
func tally(r *fleet.DescribeExposureResult) string {
	v := r.Vulnerabilities[0]
	text := fmt.Sprintf("%d affected", v.Hosts)
	if v.Hosts > 0 {
		text += " (" + fleet.ExposureCounts(v.ByStatus) + ")"
	}
	if v.Accepted > 0 {
		text += fmt.Sprintf(", %d accepted", v.Accepted)
	}
	notAffected, unknown := countOthers(r)
	return fmt.Sprintf("%s, %d not affected, %d unknown", text, notAffected, unknown)
}
