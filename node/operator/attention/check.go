package attention

// This file reads the fleet. The other files judge what it has read, and make no requests.

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"time"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/associations"
	"fleet/node/operator/compliance"
	"fleet/node/operator/patching"
	"fleet/node/operator/query"
	"fleet/node/operator/run"
	"fleet/node/operator/runbooks"
	"fleet/node/operator/targets"
	"fleet/node/operator/voters"
	"fleet/node/operator/windows"
	"fleet/node/spec/patchspec"
	"fleet/node/spec/policy"
	"fleet/node/spec/warning"
	"fleet/node/ssm"
)

// commandsSpan is how long a failed command stays in the list.
const commandsSpan = 24 * time.Hour

// facts is what one check has read. The field of a part that could not be read is empty.
type facts struct {
	status   *fleet.GetStatusResult
	readsAll bool // roles hide nothing from the caller

	absent       []fleet.NodeView // the hosts that are not online
	patches      []patching.HostDigest
	rules        []*compliance.Standing
	associations []fleet.AssociationView   // those that are not healthy
	unknownOn    map[string][]fleet.NodeID // by association, its unknown hosts; read only if a host is absent
	windows      []fleet.WindowView        // those whose last run went wrong
	runbooks     []fleet.RunbookView       // likewise
	commands     []ssm.Command             // the failed ones, newest first
	moreCommands bool
}

// Check returns everything that needs attention. It never fails: the report names what it could not read.
func Check(ctx context.Context, api *client.Client) *Report {
	r := &Report{Items: []Item{}}
	ctx, omissions := operator.WithOmissions(ctx)

	// Without a status, each further request would only wait for the same failure.
	status, err := voters.Status(ctx, api)
	if err != nil {
		return Unreachable(err)
	}
	access, err := targets.AccessOf(ctx, api)
	if err != nil {
		return Unreachable(err)
	}

	f := &facts{status: status, readsAll: access.ReadsAll()}
	f.read(ctx, api, access, r)
	for _, omitted := range omissions.All() {
		r.addGap(omitted.Noun+" "+omitted.Name, omitted.Err())
	}

	if access.HidesHosts() {
		r.Hidden = append(r.Hidden, "other hosts")
	}
	if !access.ReadsAll() {
		r.Hidden = append(r.Hidden, "fleet-wide warnings", "backups", "the work of others")
	}

	f.judge(r)
	return r
}

// Unreachable returns the report for a fleet that cannot be read at all because of err.
func Unreachable(err error) *Report {
	r := &Report{Items: []Item{}, Err: err}
	r.addGap("the fleet", err)

	// Other errors, such as an expired credential, say nothing about the fleet.
	switch fleet.KindOf(err) {
	case fleet.NoQuorum, fleet.NotLeader, fleet.Unavailable:
		r.add(noQuorum)
	}
	return r
}

// read reads all parts concurrently, and adds those that fail to the report.
func (f *facts) read(ctx context.Context, api *client.Client, access *targets.Access, r *Report) {
	now := time.Unix(0, f.status.Time.Nanos()) // this machine's clock may be wrong

	// The list of hosts comes first, so that it has a host that returns while its results are read.
	hosts, hostsErr := targets.Describe(ctx, api, fleet.DescribeNodesRequest{})
	for _, n := range hosts {
		if n.PingStatus != fleet.PingOnline {
			f.absent = append(f.absent, n)
		}
	}

	// Do not send a query that would be denied, because each denial adds a line to the audit trail.
	unreadable := cmp.Or(access.Check(policy.Request{Operation: policy.ReadHosts}, nil), hostsErr)
	if unreadable == nil && len(hosts) == 0 {
		unreadable = errors.New("your roles cover no hosts")
	}

	parts := []struct {
		name string
		read func() error
	}{
		{"patches", func() (err error) {
			if unreadable != nil {
				return unreadable
			}
			f.patches, err = patching.Digests(ctx, api, func(context.Context) ([]fleet.NodeView, error) { return hosts, nil }, now)
			return err
		}},
		{"rules", func() (err error) {
			if unreadable != nil {
				return unreadable
			}
			const today = ""
			f.rules, err = compliance.AllRules(ctx, api, today)
			return err
		}},
		{"associations", func() (err error) {
			f.associations, err = associations.Unhealthy(ctx, api)
			return err
		}},
		{"window runs", func() (err error) {
			f.windows, err = windows.Troubled(ctx, api)
			return err
		}},
		{"runbooks", func() (err error) {
			f.runbooks, err = runbooks.Troubled(ctx, api)
			return err
		}},
		{"commands", func() (err error) {
			f.commands, f.moreCommands, err = run.FailedSince(ctx, api, now.Add(-commandsSpan))
			return err
		}},
	}

	errs := make([]error, len(parts))
	var reads sync.WaitGroup
	for i, part := range parts {
		reads.Go(func() { errs[i] = part.read() })
	}
	reads.Wait()

	if hostsErr == nil {
		hostsErr = f.readAbsences(ctx, api)
	}
	r.addGap("hosts", hostsErr)
	for i, part := range parts {
		r.addGap(part.name, errs[i])
	}
}

// unknownQuery has one row for each association, however many hosts there are.
const unknownQuery = `SELECT Name, group_concat(node_id) AS hosts FROM association WHERE Status = 'Unknown' GROUP BY 1 ORDER BY 1`

// readAbsences reads what it takes to tell which unknown results are due to a reboot.
func (f *facts) readAbsences(ctx context.Context, api *client.Client) error {
	// A host may have gone offline while the results were read.
	lost, err := targets.Describe(ctx, api, fleet.DescribeNodesRequest{PingStatus: []string{fleet.PingConnectionLost}})
	if err != nil {
		return err
	}
	listed := map[fleet.NodeID]bool{}
	for _, n := range f.absent {
		listed[n.InstanceId] = true
	}
	f.absent = append(f.absent, slices.DeleteFunc(lost, func(n fleet.NodeView) bool { return listed[n.InstanceId] })...)

	anyUnknown := slices.ContainsFunc(f.associations, func(v fleet.AssociationView) bool { return v.Hosts.Unknown > 0 })
	if len(f.absent) == 0 || !anyUnknown {
		return nil
	}

	const today = ""
	f.unknownOn = map[string][]fleet.NodeID{}
	_, err = query.EachRow(ctx, api, unknownQuery, today, func(row patchspec.Row) {
		for id := range strings.SplitSeq(row["hosts"], ",") {
			f.unknownOn[row["Name"]] = append(f.unknownOn[row["Name"]], fleet.NodeID(id))
		}
	})
	return err
}

// judge adds the items that follow from the facts.
func (f *facts) judge(r *Report) {
	silences := warning.Silences(f.status.Silences)
	excused := r.addAbsentHosts(f.absent, f.status.Time, silences)
	r.addStatus(f.status, f.readsAll)
	r.addPatches(f.patches, excused)
	for _, rule := range f.rules {
		r.addRule(rule, excused)
	}
	for _, v := range f.associations {
		r.addAssociation(v, excused.count(f.unknownOn[v.Name]))
	}
	for _, v := range f.windows {
		r.addRun(WindowRun, "window", v.Last, silences)
	}
	for _, v := range f.runbooks {
		r.addRun(RunbookRun, "runbook", v.Last, silences)
	}
	r.addCommands(f.commands, f.moreCommands)
	r.Sort()
}

// Sort puts the most urgent items first.
func (r *Report) Sort() {
	slices.SortStableFunc(r.Items, func(a, b Item) int {
		return slices.Index(mostUrgentFirst, a.Level) - slices.Index(mostUrgentFirst, b.Level)
	})
}
