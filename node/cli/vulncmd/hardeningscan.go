package vulncmd

import (
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/cli/cmdenv"
	"fleet/node/fleet"
	"fleet/node/operator/hardening"
	"fleet/node/spec/nodeset"
	"fleet/node/spec/scap"
)

// Limits for the flags of a scan.
const (
	minScanTimeout   = 5 * time.Second
	maxScanTimeout   = 48 * time.Hour
	maxScanMemoryMiB = 999_999
)

func hardeningScan(env *cmdenv.Env, c *cli.Context, api *client.Client) error {
	if err := cmdenv.SelectArgument(c); err != nil {
		return err
	}
	s, err := readScanLimits(c)
	if err != nil {
		return err
	}
	if !opt.Content.IsSet(c) && !opt.Tailoring.IsSet(c) {
		return scanGroups(env, c, api, s)
	}

	if err := readScanInputs(c, s); err != nil {
		return err
	}
	if err := requireSelection(c); err != nil {
		return err
	}
	if err := prepareContent(env, c, api, s); err != nil {
		return err
	}
	return runOnSelection(env, c, api, s)
}

func hardeningRm(env *cmdenv.Env, c *cli.Context, api *client.Client) (err error) {
	s := &hardening.Scan{Remove: true}
	if s.Profile, err = readProfile(c); err != nil {
		return err
	}
	if err := requireSelection(c); err != nil {
		return err
	}
	return runOnSelection(env, c, api, s)
}

func readScanLimits(c *cli.Context) (_ *hardening.Scan, err error) {
	s := &hardening.Scan{MemoryMiB: opt.Memory.Get(c), Concurrency: opt.Concurrency.Get(c)}
	const tenYears = 3650 // days
	s.MaxAgeDays, err = opt.MaxAge.Days(c, tenYears)
	if err != nil {
		return nil, err
	}
	s.Timeout, err = cmdenv.Opt.Timeout.Duration(c)
	if err != nil {
		return nil, err
	}

	switch {
	case s.Timeout != 0 && (s.Timeout < minScanTimeout || s.Timeout > maxScanTimeout):
		return nil, cmdenv.Usagef("invalid --timeout %s: expected 5s to 48h", cmdenv.Opt.Timeout.Get(c))
	case opt.Memory.IsSet(c) && (s.MemoryMiB < 1 || s.MemoryMiB > maxScanMemoryMiB):
		return nil, cmdenv.Usagef("invalid --memory %d: expected a number of MiB, such as 2048", s.MemoryMiB)
	}
	return s, nil
}

// inputFlags are the flags that readScanInputs reads.
func inputFlags() []cli.Flag {
	return []cli.Flag{
		opt.Content.Define("use the source data stream in `FILE`, or the stored one with this name"),
		opt.Tailoring.Define("use the XCCDF tailoring file `FILE`, or the stored one with this name"),
		opt.Profile.Define("check the rules of `PROFILE`; optional if the tailoring file has only one"),
	}
}

func errNoContent() error {
	return cmdenv.Usagef("--content is required").WithHint("the package scap-security-guide or ssg-debian has files such as ssg-debian12-ds.xml")
}

func readScanInputs(c *cli.Context, s *hardening.Scan) (err error) {
	s.Content = strings.TrimSpace(opt.Content.Get(c))
	s.Tailoring = strings.TrimSpace(opt.Tailoring.Get(c))
	switch {
	case s.Content == "":
		return errNoContent()
	case s.Tailoring == "" || opt.Profile.IsSet(c):
		s.Profile, err = readProfile(c)
	}
	return err
}

func readProfile(c *cli.Context) (string, error) {
	profile := scap.ShortID(strings.TrimSpace(opt.Profile.Get(c)))
	if profile == "" {
		return "", cmdenv.Usagef("--profile is required").WithHint("list the profiles of stored content with: fleet hardening content ls")
	}
	if err := scap.CheckName(profile); err != nil {
		return "", cmdenv.Usagef("--profile: %v", err)
	}
	return profile, nil
}

func requireSelection(c *cli.Context) error {
	if !cmdenv.SelectsHosts(c) {
		return cmdenv.Usagef("specify the hosts with --all, --node or --label")
	}
	return nil
}

// prepareContent checks a scan's files and profile, and uploads the local files that are new.
func prepareContent(env *cmdenv.Env, c *cli.Context, api *client.Client, s *hardening.Scan) error {
	transfer, stopProgress := newTransfer(env)
	err := s.Prepare(c.Context, api, transfer)
	stopProgress()
	if err != nil {
		return err
	}
	env.QueryWarnings(s.Notes...)
	return nil
}

// scanJob is a scan with its hosts.
type scanJob struct {
	*hardening.Scan
	hosts []fleet.NodeView
}

func runOnSelection(env *cmdenv.Env, c *cli.Context, api *client.Client, s *hardening.Scan) error {
	permission, err := s.Permission()
	if err != nil {
		return err
	}
	hosts, err := resolveHosts(env, c, api, permission)
	if err != nil {
		return err
	}
	return runScans(env, c, api, []scanJob{{s, hosts}}, nil)
}

// scanGroups scans each selected host as its groups require. limits applies to every scan.
func scanGroups(env *cmdenv.Env, c *cli.Context, api *client.Client, limits *hardening.Scan) error {
	const today = ""
	policy, err := hardening.ReadPolicy(c.Context, api, today)
	if err != nil {
		return err
	}
	groups := slices.DeleteFunc(slices.Clone(policy.Groups), func(g hardening.Group) bool {
		return opt.Profile.IsSet(c) && !scap.SameID(g.Profile, strings.TrimSpace(opt.Profile.Get(c)))
	})
	if len(groups) == 0 {
		return errNoContent()
	}
	if err := requireSelection(c); err != nil {
		return err
	}

	// A role that covers only some hosts narrows the selection to those.
	permission, err := limits.ForGroup(&groups[0]).Permission()
	if err != nil {
		return err
	}
	selected, err := resolveHosts(env, c, api, permission)
	if err != nil {
		return err
	}

	d := divideByGroup(selected, policy, groups, limits)
	if len(d.ungrouped) == len(selected) {
		return fleet.Errorf(fleet.NotFound, "none of the hosts is in a hardening group").
			WithHint("see fleet hardening group ls, or add --content and --profile")
	}
	if cmdenv.Opt.Node.IsSet(c) && len(d.ungrouped) > 0 { // they were asked for by name
		d.failures = append(d.failures, fleet.FewOf(d.ungrouped)+": in no hardening group")
	} else {
		noteUngrouped(env, d.ungrouped)
	}

	for _, job := range d.jobs {
		env.QueryWarnings(job.LocalDifferences(c.Context, api)...)
	}
	return runScans(env, c, api, d.jobs, d.failures)
}

// A division assigns hosts to the scans of their groups.
type division struct {
	jobs      []scanJob // one for each group that has some of the hosts
	ungrouped []string  // the names of the hosts in none of the groups
	failures  []string  // about the hosts whose groups conflict
}

func divideByGroup(hosts []fleet.NodeView, policy *hardening.Policy, groups []hardening.Group, limits *hardening.Scan) (d division) {
	grouped := map[fleet.NodeID]bool{}
	conflicts := map[string][]string{} // host names by explanation
	for i := range groups {
		g := &groups[i]
		job := scanJob{Scan: limits.ForGroup(g)}
		for _, n := range hosts {
			if !g.Labels.Match(n.Labels) {
				continue
			}
			grouped[n.InstanceId] = true
			if conflict := policy.Conflict(g, n.Labels); conflict != "" {
				conflicts[conflict] = append(conflicts[conflict], n.Name)
			} else {
				job.hosts = append(job.hosts, n)
			}
		}
		if len(job.hosts) > 0 {
			d.jobs = append(d.jobs, job)
		}
	}

	for _, conflict := range slices.Sorted(maps.Keys(conflicts)) {
		names := slices.Compact(slices.Sorted(slices.Values(conflicts[conflict])))
		d.failures = append(d.failures, fleet.FewOf(names)+": "+conflict)
	}
	for _, n := range hosts {
		if !grouped[n.InstanceId] {
			d.ungrouped = append(d.ungrouped, n.Name)
		}
	}
	return d
}

// runScans runs the jobs one after the other, and prints their results together. failures describes the
// hosts that cannot be scanned.
func runScans(env *cmdenv.Env, c *cli.Context, api *client.Client, jobs []scanJob, failures []string) error {
	results := []hardening.Summary{}
	for _, job := range jobs {
		scans, failed, err := job.Run(c.Context, api, job.hosts)
		results, failures = append(results, scans...), append(failures, failed...)
		if err != nil {
			noteFailures(env, failures)
			return err
		}
	}

	var printErr error
	if len(jobs) == 0 || !jobs[0].Remove {
		slices.SortStableFunc(results, func(a, b hardening.Summary) int { return nodeset.Compare(a.Name, b.Name) })
		printErr = printSummaries(env, c, results)
	}
	noteFailures(env, failures)
	if printErr == nil && len(failures) > 0 {
		return cmdenv.ExitError(cmdenv.ExitSome)
	}
	return printErr
}

func noteFailures(env *cmdenv.Env, failures []string) {
	for _, text := range failures {
		env.Say("failed: " + text)
	}
}
